# The cluster of compose.yaml with TLS and identities. From the repository's root:
#
#   ticketing init --compose
#   docker compose --file deploy/compose.tls.yaml up --detach --build      (or docker-compose)
#   docker compose --file deploy/compose.tls.yaml exec ticketing-1 ticketing bootstrap      (the first time only)
#
# Each node takes its settings, secrets and certificate from its own folder, and reloads them when
# they change. TICKETING_INIT_DIR names the directory of `init` if that is not the default.

x-node: &node
  image: ${TICKETING_IMAGE:-ticketing:local}
  build:
    context: ..
    dockerfile: deploy/Dockerfile
    network: ${TICKETING_BUILD_NETWORK:-default}
    args:
      BUILDER_BASE: ${TICKETING_BUILDER_BASE:-rust:1.95.0-slim-bookworm@sha256:d7482085ff5b415f84dba5647ae71606650bdef00db7aeb69f4b3d170c3e4082}
      RUNTIME_BASE: ${TICKETING_RUNTIME_BASE:-debian:bookworm-20260518-slim@sha256:0104b334637a5f19aa9c983a91b54c89887c0984081f2068983107a6f6c21eeb}
  # The Dockerfile's check again, because a release's image is in OCI's format, which drops it.
  healthcheck:
    test: [CMD, /usr/local/bin/ticketing, health]
    interval: 5s
    timeout: 3s
    start_period: 60s
    retries: 3
  restart: unless-stopped
  # A node hands its lead over and ends within 10 s.
  stop_grace_period: 15s
  # docs/operations/CAPACITY.md has what a node needs. No swap: a node that swaps misses heartbeats.
  mem_limit: 512m
  memswap_limit: 512m
  pids_limit: 1024
  ulimits:
    # A core dump would contain the secrets.
    core: 0
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  logging:
    driver: json-file
    options:
      max-size: 10m
      max-file: "3"
  # The paths in a node's settings are relative to its folder.
  working_dir: /etc/ticketing
  environment:
    LOG_FORMAT: json

services:
  ticketing-1:
    <<: *node
    hostname: ticketing-1
    env_file: ${TICKETING_INIT_DIR:-../ticketing-cluster}/nodes/ticketing-1/ticketing.env
    ports:
      - "${TICKETING_PUBLISH:-127.0.0.1}:5225:5225"
      - "${TICKETING_PUBLISH:-127.0.0.1}:8225:8225"
      - "127.0.0.1:7225:7225"
    volumes:
      - ${TICKETING_INIT_DIR:-../ticketing-cluster}/nodes/ticketing-1:/etc/ticketing:ro
      - data-1:/var/lib/ticketing
    networks:
      clients:
      peers:
        aliases: [peer-1]

  ticketing-2:
    <<: *node
    hostname: ticketing-2
    env_file: ${TICKETING_INIT_DIR:-../ticketing-cluster}/nodes/ticketing-2/ticketing.env
    ports:
      - "${TICKETING_PUBLISH:-127.0.0.1}:5226:5226"
      - "${TICKETING_PUBLISH:-127.0.0.1}:8226:8226"
      - "127.0.0.1:7226:7226"
    volumes:
      - ${TICKETING_INIT_DIR:-../ticketing-cluster}/nodes/ticketing-2:/etc/ticketing:ro
      - data-2:/var/lib/ticketing
    networks:
      clients:
      peers:
        aliases: [peer-2]

  ticketing-3:
    <<: *node
    hostname: ticketing-3
    env_file: ${TICKETING_INIT_DIR:-../ticketing-cluster}/nodes/ticketing-3/ticketing.env
    ports:
      - "${TICKETING_PUBLISH:-127.0.0.1}:5227:5227"
      - "${TICKETING_PUBLISH:-127.0.0.1}:8227:8227"
      - "127.0.0.1:7227:7227"
    volumes:
      - ${TICKETING_INIT_DIR:-../ticketing-cluster}/nodes/ticketing-3:/etc/ticketing:ro
      - data-3:/var/lib/ticketing
    networks:
      clients:
      peers:
        aliases: [peer-3]

networks:
  # Clients reach the nodes through it, those in other containers too.
  clients:
  # Nodes among themselves; it leads nowhere else.
  peers:
    internal: true

volumes:
  data-1:
  data-2:
  data-3:
