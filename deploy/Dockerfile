# The image of `ticketing`: the binary, the C library it was linked against, their licences, an SBOM.
#
#   docker build --file deploy/Dockerfile --tag ticketing:local .
#
# Only two bases are needed, and both are named by arguments, so that a machine that reaches no
# registry builds the same file on bases of its own (deploy/bases.sh makes them). Both must be of
# the same Debian release: the binary runs with the C library of RUNTIME_BASE.
#
# A static binary would need no other file, but names must be resolved (a peer's address
# changes with every restart of its pod), and glibc resolves names only when it is loaded
# dynamically.
#
# Nothing here needs BuildKit: the classic builder understands all of it.

# compose.yaml names the same two.
ARG BUILDER_BASE=rust:1.95.0-slim-bookworm@sha256:d7482085ff5b415f84dba5647ae71606650bdef00db7aeb69f4b3d170c3e4082
ARG RUNTIME_BASE=debian:bookworm-20260518-slim@sha256:0104b334637a5f19aa9c983a91b54c89887c0984081f2068983107a6f6c21eeb

# The file system of the final image, without the binary. Debian's package list and licences of
# what is taken go along, for those who look for known vulnerabilities and for terms of use.
FROM ${RUNTIME_BASE} AS root
RUN set -eu; \
    libraries=$(dpkg --listfiles libc6 libgcc-s1 \
        | grep -E '/(ld-linux[^/]*|libc|libm|libdl|libpthread|librt|libutil|libgcc_s)\.so\.[0-9]+$'); \
    mkdir --parents /root-fs/etc /root-fs/var/lib/dpkg/status.d /root-fs/var/lib/ticketing; \
    cp --dereference --parents $libraries /root-fs; \
    for package in base-files libc6 libgcc-s1; do \
        dpkg --status $package >/root-fs/var/lib/dpkg/status.d/$package; \
    done; \
    for licence in /usr/share/doc/libc6/copyright /usr/share/doc/gcc-12-base/copyright; do \
        if [ -e $licence ]; then cp --dereference --parents $licence /root-fs; fi; \
    done; \
    cp --dereference /etc/os-release /root-fs/etc/os-release; \
    echo 'hosts: files dns' >/root-fs/etc/nsswitch.conf; \
    echo 'ticketing:x:65532:65532::/var/lib/ticketing:/nonexistent' >/root-fs/etc/passwd; \
    echo 'ticketing:x:65532:' >/root-fs/etc/group; \
    chown 65532:65532 /root-fs/var/lib/ticketing; \
    chmod 0700 /root-fs/var/lib/ticketing

# Everything but the binary (tests put theirs on top). A new named volume takes over owner and mode
# of the data directory.
FROM scratch AS runtime
COPY --from=root /root-fs /
ENV SOCKET_BIND=0.0.0.0 DATA_DIR=/var/lib/ticketing
USER 65532:65532
WORKDIR /var/lib/ticketing
ENTRYPOINT ["/usr/local/bin/ticketing"]
CMD ["serve"]
# Ready means: this node can do its part. There is no shell in here, so the binary asks itself.
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s --retries=3 \
    CMD ["/usr/local/bin/ticketing", "health"]
ARG VERSION=unknown
ARG REVISION=unknown
LABEL org.opencontainers.image.title="ticketing" \
      org.opencontainers.image.description="A clustered lock service: named locks with leases and fencing tokens" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"

# The workspace with empty sources. What comes out of it is the same until a manifest or the lock
# file changes, and so is the layer below in which the dependencies are compiled.
FROM ${BUILDER_BASE} AS manifests
WORKDIR /manifests
COPY . .
RUN find . -type f ! -name Cargo.toml ! -name Cargo.lock ! -path '*/src/lib.rs' ! -name main.rs \
        ! -regex '\./\([^/]*/\)?\(tests\|benches\|examples\)/[^/]*\.rs' -delete \
    && find . -name '*.rs' -exec sh -c 'for file; do echo "fn main() { }" >"$file"; done' - {} + \
    && find . -type d -empty -delete

FROM ${BUILDER_BASE} AS build
WORKDIR /workspace
COPY --from=manifests /manifests .
# The path of a profile, which release/image.sh mounts. With one, the dependencies are built later.
# Without one, the binary is optimised like that of `cargo install`.
ARG PGO_PROFILE
COPY .cargo .cargo
COPY deploy/release/compile.sh deploy/release/
RUN [ -n "$PGO_PROFILE" ] || BUILD_PROFILE=release deploy/release/compile.sh /tmp/empty
COPY . .
ARG REVISION
# The sources may be older than the empty ones that were compiled, and cargo goes by their times.
RUN find . -path ./target -prune -o -name '*.rs' -exec touch {} + \
    && if [ -n "$PGO_PROFILE" ]; then script=binary.sh; else script=compile.sh; export BUILD_PROFILE=release; fi \
    && TICKETING_COMMIT=$REVISION deploy/release/$script /out/usr/local/bin/ticketing \
    && deploy/release/notices.sh /out/usr/share/doc/ticketing \
    && chmod -R u=rwX,go=rX /out

FROM runtime
COPY --from=build /out /
