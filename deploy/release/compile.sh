#!/bin/sh
# Builds an optimised binary without debug information, and without the paths of this machine. Run it
# in the root of the sources.
#
#   [GLIBC=VERSION] [BUILD_PROFILE=release] deploy/release/compile.sh FILE [TARGET]
#
# With GLIBC, it links against that version instead of this machine's, with the cargo-zigbuild of linker.txt.
# Cargo's profile is `distribution`, unless BUILD_PROFILE names another.
set -eu

file=${1:?usage: compile.sh FILE [TARGET]}
target=${2:-$(rustc --print host-tuple)}
profile=${BUILD_PROFILE:-distribution}
sources=$(pwd -P)
crates=${CARGO_HOME:-$HOME/.cargo}
built=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")

# Panics and log lines name source files. Cargo's own `trim-paths` is not stable in this toolchain.
# The last match counts, so a folder stands behind those that may contain it.
for rename in "$sources=." "$crates=cargo" "$(rustc --print sysroot)=rust" "$built=target"; do
    RUSTFLAGS="${RUSTFLAGS-} --remap-path-prefix=$rename"
    CFLAGS="${CFLAGS-} -ffile-prefix-map=$rename"
done
export RUSTFLAGS CFLAGS
cargo "${GLIBC:+zig}build" --locked --profile "$profile" --package ticketing --bin ticketing --target "$target${GLIBC:+.$GLIBC}"

binary=$built/$target/$profile/ticketing
for path in "$sources/src/" "$crates/registry/" "$built/"; do
    if grep --quiet --fixed-strings "$path" "$binary"; then
        echo "$binary contains the path $path" >&2
        exit 1
    fi
done
install -D "$binary" "$file"
