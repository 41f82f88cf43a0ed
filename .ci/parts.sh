# The parts of the gate. Each runs in a shell of its own, which ends at the first command that fails.
# With `|| true`, a part continues without a tool on a developer's machine. With CI set, it fails all the same.

server=$target/debug/ticketing

# The tests of jepsen and the models. With `ticketing` among them, they share the features and the build of `cargo test`.
# The test `bugs` is ignored here, but it makes Cargo build the program `jepsen`, which other parts run.
checking_tools=(--package={ticketing,jepsen,callers,checker,workload,models} --lib --bin jepsen --test bugs)

# The gate's own logic.
part_gate() {
    install python3 python3
    run python3 -B .ci/test_gate.py
}

part_format() {
    run cargo fmt --all --check
}

part_clippy() {
    run cargo clippy --workspace --all-targets --locked -- -D warnings
    # As in a shipped server: without the hooks of the simulation.
    run cargo clippy --package support --features system --locked -- -D warnings
    # Likewise without ring.
    run cargo clippy --package ticketing-client --no-default-features --features tls-no-provider,tracing --locked -- -D warnings
}

part_tests_without_servers() {
    run cargo test --locked --lib --package ticketing-wire --package ticketing-client \
        --package engine --package support --package storage --package checker --package workload \
        --package raft --package ticketing-server --package conformance
}

# Without cargo, which would build the server first. The integration tests have it, too.
part_style() {
    run rustc --edition 2024 --test tests/tidy/main.rs -o "$target/tidy"
    run "$target/tidy" --quiet
}

# Python, Go, TypeScript, Java and shell files, wherever they are.
part_lint() {
    install go golang-go
    install javac default-jdk-headless
    install shellcheck shellcheck
    conda_tool biome biome=2.4.10 || true
    python_tools lint ruff==0.17.8 mypy==2.5.0 pytest==9.2.0
    run .ci/lint
    # A file that needs the public address, and has no rule for it, would block the release.
    run env -C tests/release python3 -B -m unittest --verbose \
        test_address.Address.test_a_second_run_changes_nothing_even_before_the_commit \
        test_address.Address.test_the_tree_agrees_with_its_own_address_or_cannot_be_released
}

part_documentation() {
    run env RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --locked
}

part_build() {
    install openssl openssl
    install python3 python3 || true
    run cargo --locked ticketing --version
    run cargo test --locked --no-run
    run cargo test --locked --no-run "${checking_tools[@]}"
    # A feature that only one of the README's two commands turns on would compile the server twice.
    [ "$(server_library build --example ticketing)" = "$(server_library test --no-run)" ] ||
        { echo "\`cargo ticketing\` and \`cargo test\` do not share their build" && false; }
    [ "$(server_library test --no-run "${checking_tools[@]}")" = "$(server_library test --no-run)" ] ||
        { echo "jepsen turns on a feature that \`cargo test\` lacks" && false; }
    # The tests need ring for the client's fallback, so they would not notice it in the binary.
    crates=$(cargo tree --locked --package ticketing --edges normal --prefix none)
    ! grep '^ring ' <<<"$crates" || { echo "the binary contains a second TLS provider" && false; }
}

# server_library ARGUMENT...: prints the file of the server's crate that this cargo command uses.
server_library() {
    cargo "$@" --message-format json 2>/dev/null | grep --only-matching 'libticketing_server-[0-9a-f]*\.rlib' ||
        echo "none for $*"
}

# For the parts that update a cluster: the next version, the last release, and 0.6.0.
part_other_versions() {
    run tests/it/next_version/build
    optional "the history of the repository" tests/it/released_version/build
    optional "the history of the repository" tests/it/released_version/build b11b5691
    # All versions share the target folder. If one replaces a crate of another, each run compiles for minutes.
    again=$(cargo test --locked --no-run 2>&1)
    ! grep Compiling <<<"$again" || { echo "the builds of other versions have replaced these crates" && false; }
}

# The README's command, and one failure does not hide the next. The part `build` has checked the lock file.
# Fewer threads than usual, because other parts keep the machine busy.
part_tests() {
    # The limit of most logins.
    ulimit -Sn 1024
    run env RUST_TEST_THREADS=4 cargo test --no-fail-fast
}

# Prints the names of the tests that `cargo test` leaves to the gate, which have `ignore = "heavy: WHY"`.
heavy_tests() {
    git grep -h --after-context 4 'ignore = "heavy: ' -- '*.rs' |
        awk '/"heavy: / { is_next = 1 } is_next && sub(/^ *(async )?fn /, "") { sub(/\(.*/, ""); print; is_next = 0 }'
}

# Two at a time, because most of them keep a core busy, and some have time limits.
part_heavy_tests() {
    mapfile -t names < <(heavy_tests)
    run cargo test --tests --locked --no-fail-fast -- --ignored --test-threads 2 "${names[@]}"
    # A filter that matches nothing is a success to cargo.
    marked=$(git grep 'ignore = "heavy: ' -- '*.rs' | wc -l)
    passed=$(grep -c '^test .* \.\.\. ok$' "$logs/$part.log")
    [ "$passed" = "$marked" ] || { echo "$marked tests are marked as heavy, but $passed ran" && false; }
}

part_checking_tools() {
    run cargo test --locked --no-fail-fast "${checking_tools[@]}"
}

# require_tests NAME: fails if no ignored end-to-end test has that name, which cargo would count as a success.
require_tests() {
    cargo test --quiet --test it --locked -- --ignored --list "$@" | grep ': test$' >/dev/null ||
        { echo "no ignored end-to-end test matches $*" && false; }
}

# end_to_end NAME [THREADS]: runs end-to-end tests that need more than Rust, and are left out by default.
end_to_end() {
    require_tests "$1"
    run cargo test --test it --locked -- --ignored --test-threads "${2:-4}" "$1"
}

# All tests that are ignored by default, except for those of other parts and those that are only helpers.
part_tests_with_tools() {
    install strace strace
    install python3 python3
    install curl curl
    install openssl openssl
    install ip iproute2
    install nft nftables
    install faketime faketime
    mapfile -t names < <(heavy_tests)
    run cargo test --tests --locked --no-fail-fast -- --ignored --test-threads 4 "${names[@]/#/--skip=}" \
        --skip next_version --skip released_version --skip web_page --skip containers --skip on_xfs \
        --skip child_that --skip write_fixture --skip record_release --skip prometheus_scrapes --skip cronsim
}

# The ticks of `once --schedule`, against an imitation of Debian's cron.
part_schedules() {
    install /usr/share/zoneinfo/Europe/Berlin tzdata
    python_tools cronsim cronsim==2.9
    end_to_end cronsim
}

# The update of a running cluster. The next version is this one with a patch.
part_next_version() {
    run tests/it/next_version/build
    end_to_end next_version
    run "$target/debug/simulation-next" --brief --seeds "$seed..$((seed + 3))" --faults update,kill
    # Permits that are held across the switch from format version 3.
    run "$target/debug/simulation-next" --brief --seeds "$seed..$((seed + 5))" --faults update,kill --older-version 3 --workload sticky
}

# A rolling upgrade from the released server, and the rollback. The next version plays the older formats.
part_released_version() {
    run tests/it/next_version/build
    # The second is the last release whose command line speaks the protocol levels of those formats.
    if tests/it/released_version/build && tests/it/released_version/build b11b5691; then
        # Each upgrade keeps a core busy, and must end within a lease.
        end_to_end released_version 2
    else
        [ $? = 2 ]
        not_run "the upgrade from the released server needs the history of the repository"
    fi
}

part_web_page() {
    if install chromedriver chromium-driver; then
        end_to_end web_page
    else
        not_run "the test of the web page needs chromium and chromedriver"
    fi
}

# Generated requests against the OpenAPI description.
part_http_description() {
    python_tools schemathesis schemathesis==4.32.5 openapi-python-client==0.29.1
    run tests/openapi/run "$server" "$seed"
}

# The recipes for nginx and HAProxy, with the real proxies.
part_proxies() {
    if obtain "nginx and HAProxy" run flock "$logs/apt.lock" tests/proxies/unpack "$target/tools/proxies"; then
        run env SERVER_BINARY="$server" PROXIES="$target/tools/proxies" python3 -B -m unittest discover --verbose \
            --start-directory tests/proxies
    fi
    # A current nginx has other defaults than Debian's.
    if pinned nginx conda nginx=1.31.1; then
        run env SERVER_BINARY="$server" PROXIES="$prefix" python3 -B -m unittest discover --verbose \
            --start-directory tests/proxies -k nginx_recipe_sends -k nginx_recipe_survives
    fi
}

part_rust_client() {
    optional "micromamba or rustup" clients/rust/check "$server"
    client rust
}

# client LANGUAGE: its own tests, the conformance kit, its package, and leaders that are killed.
client() {
    SERVER_BINARY=$server optional "its language, python3 and openssl" clients/test "$1"
}

part_python_client() {
    client python
    SERVER_BINARY=$(realpath "$server")
    export SERVER_BINARY
    for_each_version=(tests.test_once tests.test_loop tests.test_endings.{Asyncio,Blocking}InMemory)
    for_each_version+=(tests.test_dropped tests.test_messages.{Refusals,Help})
    # Some of these need a newer Python than Debian's. The second version is the newest.
    for version in 3.13 3.15; do
        if conda_python "$version"; then
            run env -C clients/python "$python" -B -m unittest tests.test_runtime "${for_each_version[@]}"
        fi
    done
    # The oldest supported version, whose tasks do not count their cancellations.
    if conda_python 3.9; then
        run env -C clients/python "$python" -B -m unittest --verbose "${for_each_version[@]}"
    fi
}

part_go_client() {
    install go golang-go || true
    install gcc gcc || true
    client go
}

# With the plugins that the library's build needs, so that Maven needs no registry where they have the pinned versions.
install_maven() {
    install javac default-jdk-headless || true
    # The distribution's Maven matches those plugins. The one in PATH may have any version.
    install /usr/share/maven/bin/mvn maven || true
    PATH=/usr/share/maven/bin:$PATH
    for plugin in compiler jar resources; do
        install "/usr/share/doc/libmaven-$plugin-plugin-java/copyright" "libmaven-$plugin-plugin-java" || true
    done
    install /usr/share/doc/libsurefire-java/copyright libsurefire-java || true
}

# For the scheduled job in the README.
install_spring() {
    install /usr/share/java/spring3-context.jar libspring-context-java || true
}

part_java_client() {
    install_maven
    install_spring
    client java
}

part_typescript_client() {
    install node nodejs || true
    install npm npm || true
    install tsc node-typescript || true
    client typescript
    # Debian's compiler is the oldest supported one.
    if pinned typescript conda typescript=5.9.3; then
        run env PATH="$PATH:$prefix/only/node" clients/typescript/check-types "$prefix/lib/node_modules/typescript/bin/tsc"
    fi
}

# One table of network and TLS cases, for the five libraries and the command line.
part_network() {
    if ! has_namespaces; then
        not_run "the network cases need root and namespaces"
        return
    fi
    for tool in dnsmasq:dnsmasq-base nft:nftables ss:iproute2 go:golang-go javac:default-jdk-headless \
        node:nodejs tsc:node-typescript; do
        install "${tool%:*}" "${tool#*:}" || true
    done
    # Python changed its rules for certificates in 3.13, so the table needs a version from each side.
    pythons=
    for version in 3.9 3.13; do
        if conda_python "$version"; then
            pythons+=${pythons:+:}$python
        fi
    done
    PYTHONS=${pythons:-python3} SERVER_BINARY=$server optional "its tools" tests/network/run "$@"
}

# That table's rows with a cluster or an outdated connection. The part `network` has five of them.
part_aliases() {
    part_network silent-leader waiters reset-successor watch former-leader outdated
}

# The pinned seeds, and those that follow from the gate's.
part_simulation() {
    count=60
    [ "$seed" = 1 ] || count=400
    run nice cargo test --locked --profile simulation --package simulation -- --include-ignored
    run nice "$target/simulation/simulation" --brief --seeds "$seed..$((seed + count))"
}

# Checks that all patches apply: the planted bugs, and those that make the next version.
part_patches() {
    run cargo test --locked "${checking_tools[@]}" -- --ignored every_patch_with_a_bug
    grep -q '^test every_patch_with_a_bug.* ok$' "$logs/$part.log"
    # As one input, so that each is checked against the result of those before it.
    cat tests/it/next_version/next-version.patch jepsen/failpoints.patch tests/simulation/two-versions.patch |
        run git apply --check
}

# Plants the bugs that the day decides. All have their turn within two weeks.
part_planted_bugs() {
    install_cluster_tools
    install_fault_tools
    run jepsen/bugs/run --turn $(($(date +%s) / 86400)) 8
}

part_fuzzing() {
    if install c++ g++ &&
        pinned_tool cargo-fuzz cargo cargo-fuzz@0.13.2 &&
        cp Cargo.lock tests/fuzz/ && run cargo fetch --manifest-path tests/fuzz/Cargo.toml; then
        run env FUZZ_SEED="$seed" tests/fuzz/run 30
    else
        not_run "the fuzzer needs a C++ compiler, cargo-fuzz and libfuzzer-sys"
    fi
}

has_namespaces() {
    [ "$(id -u)" = 0 ] && unshare --net --mount --pid --fork true 2>/dev/null
}

# The README's commands, as an ordinary user of a minimal Debian 13.
part_newcomer() {
    if ! has_namespaces; then
        not_run "the newcomer's system needs root and namespaces"
        return
    fi
    install_debootstrap
    install ip iproute2
    run tests/newcomer/run "$target/tools/newcomer"
}

# What jepsen needs to give each node a network and a file system.
install_cluster_tools() {
    install ip iproute2
    install iptables iptables
    install mkfs.xfs xfsprogs
    install mkfs.ext4 e2fsprogs
}

# What the faults of system calls and clocks need.
install_fault_tools() {
    install strace strace
    install faketime faketime
}

# under_faults ARGUMENT...: runs faults against one cluster, and judges the history.
under_faults() {
    if ! has_namespaces; then
        not_run "the tests under faults need root and namespaces"
        return
    fi
    install_cluster_tools
    until_conclusive "$seed" '^  invalid: ' "$target/debug/jepsen" run --out "$target/jepsen" "$@"
}

# The faults are named, so that the run does not depend on which tools and builds the machine has.
part_short_faults() {
    under_faults --shared-machine --minutes 2 --nodes 3 --faults kill,pause-short,partition-alone
}

# The seed decides which faults. Some nodes may run the next version, which an earlier part has built.
part_faults() {
    install_fault_tools
    under_faults --shared-machine --minutes 5
}

# The promises about time, which `--shared-machine` switches off. The faults are those of the bugs that are planted for
# `responsive` and `stale_leader`. One light workload leaves the machine idle enough for them to be judged.
part_timed_faults() {
    install_fault_tools
    under_faults --minutes 3 --nodes 3 --faults stuck-disk,strangers,partition-alone --workload reconnects \
        --settings CLUSTER_ELECTION_TIMEOUT_MS=1000,MAX_CONNECTIONS=32
    grep -qE '[0-9] s, [1-9][0-9]+ of them quiet' "$logs/$part.log" || not_run "ten quiet seconds"
}

# Power cuts of whole clusters. Exit code 1: something was lost, or a node refused to start.
part_power_cuts() {
    if ! has_namespaces; then
        not_run "the power cuts need root and namespaces"
        return
    fi
    install_cluster_tools
    until_conclusive "$seed" '^| all | | | [1-9]' \
        "$target/debug/jepsen" power --minutes 2 --tables small --snapshots often --out "$target/jepsen"
}

# Full disks, shared blocks and power cuts on XFS. The mounts end with their namespace.
part_loop_mounts() {
    if ! has_namespaces; then
        not_run "the tests on XFS need root and namespaces"
        return
    fi
    install mkfs.xfs xfsprogs
    require_tests on_xfs
    run unshare --mount cargo test --test it --locked -- --ignored on_xfs
}

base=ticketing-runtime-base:local

# The server for containers. They run Debian 12, whose glibc may be too old for a binary that is linked with this machine's.
portable=$target/debug/portable/ticketing

# relink FILE ARGUMENT...: in a subshell, so that the linker's Python does not stay in PATH.
relink() (
    python_tools linker --requirement deploy/release/linker.txt
    run tests/platforms/relink "$@"
)

link_portable_server() {
    relink "$portable" --example ticketing
}

# Succeeds if containers can run here.
has_engine() {
    if ! { [ "$(id -u)" = 0 ] && docker info && { docker compose version || docker-compose version; }; } \
        >/dev/null 2>&1; then
        not_run "the tests with containers need root, a container engine and Compose"
        return 1
    fi
}

# Ubuntu's debootstrap comes without Debian's keys.
install_debootstrap() {
    install debootstrap debootstrap && install /usr/share/keyrings/debian-archive-keyring.gpg debian-archive-keyring
}

# Debian 13's buildah runs no container without netavark, but its package does not depend on it.
install_buildah() {
    install buildah buildah && install /usr/lib/podman/netavark netavark
}

# Like `has_engine`, and makes the containers' base image if it is missing.
has_containers() {
    has_engine || return
    if ! docker image inspect "$base" >/dev/null 2>&1 &&
        ! { install_debootstrap && run deploy/bases.sh runtime; }; then
        not_run "the tests with containers need a base image"
        return 1
    fi
}

# The runbooks, with the commands of their pages, on three local nodes from `init`.
part_runbooks() {
    install curl curl
    install openssl openssl
    run env SERVER_BINARY="$server" python3 -B -m unittest discover --verbose --start-directory tests/runbooks
}

# The same with Compose, and in containers with the Debian package and systemd.
part_machines() {
    has_containers || return 0
    install readelf binutils
    link_portable_server
    run env SERVER_BINARY="$portable" python3 -B -m unittest discover --verbose --start-directory tests/runbooks \
        --pattern 'machines_*.py'
}

# The recipes for cron, timers and reboots in such containers, with a faked time for cron.
part_recipes_on_machines() {
    has_containers || return 0
    install readelf binutils
    install ssh openssh-client
    install /usr/share/zoneinfo/UTC tzdata
    link_portable_server
    run env SERVER_BINARY="$portable" python3 -B -m unittest discover --verbose --start-directory tests/documents \
        --pattern 'machines_*.py'
}

# Real programs and wrappers under each kind of stop, beside their results without a lock.
part_programs() {
    if [ "$(id -u)" != 0 ]; then
        not_run "the table of real programs needs root"
        return
    fi
    for tool in make:make sudo:sudo tini:tini setcap:libcap2-bin script:bsdutils node:nodejs npm:npm \
        /usr/bin/python3:python3 /usr/lib/openssh/sftp-server:openssh-sftp-server; do
        install "${tool%:*}" "${tool#*:}"
    done
    conda_tool tofu opentofu=1.11
    conda_tool task go-task=3.51.1
    pinned restic conda restic=0.18.1
    restic=$prefix/bin/restic
    python_tools programs celery==5.7.0 uv==0.13.8
    run env SERVER_BINARY="$server" RESTIC="$restic" python3 -B -m unittest discover --verbose \
        --start-directory tests/programs
}

# The image is the real one but for its binary, which is the debug build that the other parts test.
part_containers() {
    has_containers || return 0
    run docker build --quiet --file deploy/Dockerfile --build-arg RUNTIME_BASE="$base" \
        --target runtime --tag ticketing-runtime:local .
    link_portable_server
    relink "$portable-next" --manifest-path "$target/next-version/Cargo.toml" --target-dir "$target" \
        --workspace --bin ticketing-next
    end_to_end containers
    install_buildah || true
    optional buildah deploy/test/image.sh "$base"
    install readelf binutils || true
    optional "binutils, and systemd in a container" deploy/test/debian.sh "$portable" "$portable-next" "$base"
}

part_dependencies() {
    if ! { conda_tool cargo-deny cargo-deny=0.19 && run cargo fetch --locked; }; then
        not_run "the check of the dependencies needs cargo-deny"
        return
    fi
    run cargo deny --workspace --locked check licenses bans sources
    if run timeout 60 cargo deny fetch db; then
        run cargo deny --workspace --locked check advisories
    else
        not_run "the check of advisories needs their database"
    fi
}

# For the examples that are services. Call it last, because the tests run in its Python.
install_service_tools() {
    install pg_ctlcluster postgresql || true
    install go golang-go || true
    install /usr/share/gocode/src/github.com/lib/pq/go.mod golang-github-lib-pq-dev || true
    install /usr/share/gocode/src/github.com/robfig/cron/go.mod golang-github-robfig-cron-dev || true
    install /usr/share/zoneinfo/UTC tzdata
    python_tools documents boto3==1.43.11 confluent-kafka==2.16.2 'psycopg[binary]==3.3.11' apscheduler==3.11.4 \
        celery==5.7.0 pytest==9.2.0
}

# The tests of the documents that start a database or a broker for each case, which is slow.
database_tests=(test_backup test_fencing test_kafka test_migrations)

# documents MODULE...: a test whose tool is missing fails if CI is set, and is reported as skipped otherwise.
documents() {
    run env -C tests/documents SERVER_BINARY="$(realpath "$server")" SEED="$seed" python3 -B -m unittest --verbose "$@"
}

# All other tests of the documents, so a new file needs no change here.
part_recipes() {
    conda_tool tofu opentofu=1.11 || true
    install systemd-analyze systemd || true
    install curl curl || true
    install jq jq || true
    install faketime faketime || true
    install sqlite3 sqlite3 || true
    install_service_tools
    mapfile -t modules < <(basename --suffix .py tests/documents/test_*.py | grep -vxF "${database_tests[@]/#/-e}")
    documents "${modules[@]}"
}

part_databases() {
    conda_tool mysqld,mysql mysql-server=9.6 mysql-client=9.6 || true
    conda_tool minio minio-server=2025.01.20 || true
    python_tools django django==5.2.20 'psycopg[binary]==3.3.11'
    install_service_tools
    documents "${database_tests[@]}"
}

# Each example that is a service, under each of five faults.
part_service_faults() {
    install javac default-jdk-headless || true
    install_spring
    install node nodejs || true
    install tsc node-typescript || true
    install faketime faketime || true
    install_service_tools
    run env SERVER_BINARY="$server" python3 -B tests/documents/service_table.py
    documents payment_faults
}

# They are compiled here, and not run: no figure of a shared machine is a verdict.
part_benchmarks() {
    install protoc protobuf-compiler
    install /usr/include/google/protobuf/descriptor.proto libprotobuf-dev
    run cargo fmt --manifest-path benches/Cargo.toml --all --check
    run cargo clippy --manifest-path benches/Cargo.toml --target-dir "$target/benches" --locked -- -D warnings
}

part_book() {
    if conda_tool mdbook mdbook=0.5; then
        run docs/book/build "$target/book"
    else
        not_run "the book needs mdbook"
    fi
}

# The manifests, without a cluster.
part_kubernetes() {
    python_tools kubernetes kubernetes-validate==1.37.0
    if conda_tool kubectl kubernetes-client=1.34.3 && python3 -c 'import kubernetes_validate'; then
        conda_tool helm kubernetes-helm=4 || true
        run python3 deploy/test/kubernetes.py "$server"
    else
        not_run "the check of the Kubernetes manifests needs kubectl, python3 and schemas"
    fi
}

# The alerts, against made-up days, and a real Prometheus on a cluster from `init`.
# No service is started where there is no init system.
part_alerts() {
    if install promtool prometheus; then
        run deploy/test/alerts.sh
        install prometheus prometheus
        end_to_end prometheus_scrapes
    else
        not_run "the test of the alerts needs promtool"
    fi
}

# The manifests and the chart on a real Kubernetes.
part_real_kubernetes() {
    install containerd containerd
    install ip iproute2
    install mkfs.ext4 e2fsprogs
    install iptables iptables
    install javac default-jdk-headless
    install go golang-go
    install /usr/bin/python3 python3
    pinned control-plane conda kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4 \
        coredns prometheus etcd cni-plugins || return 0
    # Debug builds need more CPU than the pods get, and then let leases expire.
    if released=$(PROFILE=release tests/it/released_version/build); then
        run cargo build --release --locked --bin ticketing
        optional "root, containerd and runc" deploy/test/real-kubernetes/run \
            "$target/release/ticketing" "$released" "$prefix"
    else
        [ $? = 2 ]
        not_run "the real Kubernetes needs the history of the repository"
    fi
}

# on_oldest_glibc ARCHITECTURE PLATFORM [COMMAND...]: tests a release's binary with the glibc 2.28 of that conda platform.
on_oldest_glibc() {
    install patchelf patchelf
    pinned "glibc-$1" conda "sysroot_$2=2.28" || return 0
    sysroot=$prefix/$1-conda-linux-gnu/sysroot
    curl=curl
    if pinned current-curl conda curl=8 'openssl>=3.5'; then
        curl=$prefix/bin/curl
    fi
    run env CURL="$curl" "${@:3}" tests/platforms/run "$target/dist/$1/ticketing" "$sysroot"
}

# The binary as it is shipped for x86-64, under the end-to-end tests.
part_release() {
    conda_tool llvm-profdata-22 llvm-tools=22.1.2 || true
    python_tools linker --requirement deploy/release/linker.txt
    shipped=$(realpath --canonicalize-missing "$target/dist/x86_64/ticketing")
    run deploy/release/portable.sh x86_64 "$shipped"
    on_oldest_glibc x86_64 linux-64
    run env SHIPPED_BINARY="$shipped" cargo test --test it --locked
    mapfile -t names < <(heavy_tests)
    run env SHIPPED_BINARY="$shipped" cargo test --test it --locked -- --ignored --test-threads 2 "${names[@]}"
}

# Succeeds if programs for aarch64 can run here.
can_emulate() {
    install_debootstrap || true
    if ! has_namespaces || ! obtain "an emulator" tests/platforms/emulating true; then
        not_run "the emulation of aarch64 needs root, namespaces, apt and Linux 6.7"
        return 1
    fi
}

# The binary as it is shipped for aarch64, in an emulator.
part_aarch64() {
    can_emulate || return 0
    python_tools linker --requirement deploy/release/linker.txt
    compiler=$(realpath --canonicalize-missing "$target/tools/cross-compiler")
    if [ -d "$compiler" ] || ! run rustup target add aarch64-unknown-linux-gnu; then
        obtain "Rust for aarch64" run tests/platforms/unpack compiler "$compiler"
        export RUSTC=$compiler/rustc
    fi
    run deploy/release/portable.sh aarch64 "$target/dist/aarch64/ticketing"
    on_oldest_glibc aarch64 linux-aarch64 tests/platforms/emulating
}

# A release from the address to its users, against stand-ins for the forge and the registries. It needs the part `aarch64`.
part_publishing() {
    conda_tool actionlint actionlint=1.7
    install shellcheck shellcheck
    run actionlint
    can_emulate || return 0
    has_engine || return 0
    conda_tool helm kubernetes-helm=4
    conda_tool gh gh=2
    python_tools publishing --requirement deploy/release/requirements.txt
    install_buildah
    for tool in docker-registry gpg curl openssl npm; do
        install "$tool" "$tool"
    done
    install gpg-agent gpg-agent
    install ip iproute2
    install readelf binutils
    install go golang-go
    install tsc node-typescript
    install_maven
    install aarch64-linux-gnu-strip binutils-aarch64-linux-gnu
    run tests/platforms/emulating tests/release/bases "$target/tools/bases"
    run cargo fetch --locked
    link_portable_server
    run tests/release/run "$portable" "$target/dist/aarch64/ticketing" "$target/tools/bases"
}

# A type check of the binary for macOS.
part_macos() {
    optional "rustup or micromamba" tests/macos/check
}
