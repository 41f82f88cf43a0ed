#!/bin/sh
# Builds the binary as it is shipped: with profile-guided optimisation, without debug information,
# and without the paths of this machine. Then it tests that binary. Run it in the root of the sources.
#
#   [PGO_PROFILE=PATH] deploy/release/binary.sh FILE [TARGET]
#
# Without PGO_PROFILE, `profile.sh` records one as FILE.profdata. No two recordings are equal, so name
# that file to repeat a build. With the TARGET x86_64-unknown-linux-musl the binary is static.
set -eu

file=${1:?usage: binary.sh FILE [TARGET]}
target=${2:-$(rustc --print host-tuple)}
profile=${PGO_PROFILE:-$file.profdata}

# A function's name has a hash of how it was built, and LLVM silently ignores a profile with other names.
is_profile_used() {
    library=$(find "$built/$target/distribution/deps" -name 'libengine-*.rlib' -newer "$profile")
    grep --text --only-matching '_ZN6engine[[:alnum:]_]*17h[0-9a-f]\{16\}E' "$profile" |
        grep --quiet --fixed-strings --file - "$library"
}

[ -n "${PGO_PROFILE-}" ] || deploy/release/profile.sh "$profile" "$target"
built=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
# Cargo notices other flags, but not other contents of a file that they name.
copy=$built/profiles/$(sha256sum <"$profile" | cut -c1-16)
install -D --mode 644 --preserve-timestamps "$profile" "$copy"
RUSTFLAGS="${RUSTFLAGS-} -Cprofile-use=$copy" deploy/release/compile.sh "$file" "$target"
if [ -z "${PGO_PROFILE-}" ] && ! is_profile_used; then
    echo "$profile does not match the functions of $file, which is therefore not optimised with it" >&2
    exit 1
fi
deploy/release/exercise.sh "$file" 1
