#!/bin/sh
# Builds a release's binary for Linux with glibc 2.28 or later. Run it in the root of the sources.
#
#   deploy/release/portable.sh x86_64|aarch64 FILE
#
# It needs the Python packages of linker.txt, and Rust's standard library for that architecture. Only a binary for this
# machine's architecture is optimised with a profile, because recording one runs the binary.
set -eu

usage="usage: portable.sh x86_64|aarch64 FILE"
architecture=${1:?$usage}
file=${2:?$usage}
export GLIBC=2.28

if [ "$architecture" = "$(uname -m)" ]; then script=binary.sh; else script=compile.sh; fi
exec "deploy/release/$script" "$file" "$architecture-unknown-linux-gnu"
