# A cluster of three nodes on one machine. From the repository's root:
#
#   deploy/secrets.sh
#   docker compose --file deploy/compose.yaml up --detach --build      (or docker-compose)
#   docker compose --file deploy/compose.yaml exec ticketing-1 ticketing bootstrap      (the first time only)
#
# No line needs editing; README.md beside this file explains the variables. It is written in what
# Compose 1.29 and Compose 2 both understand.
#
# A node announces the address that clients reach it at: CLUSTER_PEERS holds, for each node,
# the client address and, behind `=`, the peer address. A client on this machine sees 127.0.0.1
# and a port that is the same inside and outside; nodes see each other by the names peer-1 to
# peer-3, which exist on the private network alone, and listen for peers on that network only.

x-environment: &environment
  CLUSTER_PEERS: >-
    ${TICKETING_HOST_1:-127.0.0.1}:5225=peer-1:6225,${TICKETING_HOST_2:-127.0.0.1}:5226=peer-2:6225,${TICKETING_HOST_3:-127.0.0.1}:5227=peer-3:6225
  CLUSTER_BOOTSTRAP: ${CLUSTER_BOOTSTRAP:-}
  CLUSTER_SECRET_FILE: /run/secrets/cluster-secret
  AUTH_TOKEN_FILE: /run/secrets/auth-token
  ADMIN_TOKEN_FILE: /run/secrets/admin-token
  # Compose mounts each secret with the owner and the mode that it has on this machine, so the files
  # must be open to the containers' user. Their directory keeps other users out: see secrets.sh.
  ALLOW_READABLE_SECRETS: "true"
  # The HTTP API takes tokens in plain text, so its ports are published on loopback only.
  ALLOW_PLAIN_HTTP: "true"
  ADMIN_HOSTS: ticketing-1,ticketing-2,ticketing-3
  LOG_FORMAT: json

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
  secrets: [auth-token, cluster-secret, admin-token]
  logging:
    driver: json-file
    options:
      max-size: 10m
      max-file: "3"

services:
  ticketing-1:
    <<: *node
    hostname: ticketing-1
    environment:
      <<: *environment
      SERVER_PORT: "5225"
      CLUSTER_SELF: ${TICKETING_HOST_1:-127.0.0.1}:5225
      CLUSTER_PEER_BIND: peer-1
      HTTP_BIND: 0.0.0.0:8225
      ADMIN_BIND: 0.0.0.0:7225
    ports:
      - "${TICKETING_PUBLISH:-127.0.0.1}:5225:5225"
      - "127.0.0.1:8225:8225"
      - "127.0.0.1:7225:7225"
    volumes: ["data-1:/var/lib/ticketing"]
    networks:
      clients:
      peers:
        aliases: [peer-1]

  ticketing-2:
    <<: *node
    hostname: ticketing-2
    environment:
      <<: *environment
      SERVER_PORT: "5226"
      CLUSTER_SELF: ${TICKETING_HOST_2:-127.0.0.1}:5226
      CLUSTER_PEER_BIND: peer-2
      HTTP_BIND: 0.0.0.0:8226
      ADMIN_BIND: 0.0.0.0:7226
    ports:
      - "${TICKETING_PUBLISH:-127.0.0.1}:5226:5226"
      - "127.0.0.1:8226:8226"
      - "127.0.0.1:7226:7226"
    volumes: ["data-2:/var/lib/ticketing"]
    networks:
      clients:
      peers:
        aliases: [peer-2]

  ticketing-3:
    <<: *node
    hostname: ticketing-3
    environment:
      <<: *environment
      SERVER_PORT: "5227"
      CLUSTER_SELF: ${TICKETING_HOST_3:-127.0.0.1}:5227
      CLUSTER_PEER_BIND: peer-3
      HTTP_BIND: 0.0.0.0:8227
      ADMIN_BIND: 0.0.0.0:7227
    ports:
      - "${TICKETING_PUBLISH:-127.0.0.1}:5227:5227"
      - "127.0.0.1:8227:8227"
      - "127.0.0.1:7227:7227"
    volumes: ["data-3:/var/lib/ticketing"]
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

secrets:
  auth-token:
    file: ./secrets/auth-token
  cluster-secret:
    file: ./secrets/cluster-secret
  admin-token:
    file: ./secrets/admin-token
