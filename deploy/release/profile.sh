#!/bin/sh
# Records a profile for profile-guided optimisation: builds an instrumented binary, and exercises it.
# Run it in the root of the sources.
#
#   deploy/release/profile.sh FILE [TARGET]
#
# The exit code is 2 without an llvm-profdata of rustc's LLVM version.
set -eu

file=${1:?usage: profile.sh FILE [TARGET]}
target=${2:-$(rustc --print host-tuple)}

llvm=$(rustc --version --verbose | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
PATH=$(rustc --print target-libdir)/../bin:$PATH
profdata=$(command -v "llvm-profdata-$llvm" || echo llvm-profdata)
if ! "$profdata" --version 2>/dev/null | grep --quiet "LLVM version $llvm\."; then
    echo "no llvm-profdata of LLVM $llvm: run 'rustup component add llvm-tools', or install conda-forge's llvm-tools=$llvm" >&2
    exit 2
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Zig's linker refuses the profiler's arguments. GLIBC must stay set, because cargo-zigbuild changes the functions' names.
RUSTFLAGS="${RUSTFLAGS-} -Cprofile-generate${GLIBC:+ -Clinker=cc}" deploy/release/compile.sh "$work/ticketing" "$target"
LLVM_PROFILE_FILE=$work/%p.profraw deploy/release/exercise.sh "$work/ticketing" 3
mkdir -p "$(dirname "$file")"
"$profdata" merge --output "$file" "$work"/*.profraw
