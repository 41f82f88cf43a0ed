#!/bin/sh
# Lists what the binary is made of. Run it in the root of the sources.
#
#   deploy/release/notices.sh DIRECTORY [TARGET]
#
#   sbom.cdx.json   each crate with version, licence and checksum (CycloneDX 1.5)
#   NOTICES         the licence texts of those crates
#   LICENSE-*       the licences of Ticketing
#
# The files contain no time, so the same sources give the same bytes. The script needs only cargo and
# a shell, which is what the builder image has.
set -eu
export LC_ALL=C

directory=${1:?usage: notices.sh DIRECTORY [TARGET]}
target=${2:-$(rustc --print host-tuple)}
mkdir -p "$directory"
cp LICENSE-MIT LICENSE-APACHE "$directory"

# Lines of name, version and licence. Our own crates have a path behind their version, and are left out.
tree=$(cargo tree --locked --package ticketing --target "$target" --edges normal,no-proc-macro \
    --prefix none --no-dedupe --format '{p}|{l}')
crates=$(echo "$tree" | sed -n 's/^\([^ ]*\) v\([^ ]*\)|/\1 \2 /p' | sed 's, */ *, OR ,g' | sort -u)
own_version=$(echo "$tree" | sed -n '1s/^ticketing v\([^ ]*\) .*/\1/p')
rust_version=$(rustc --version | cut -d' ' -f2)

# checksum NAME VERSION: the SHA-256 of a crate's archive.
checksum() {
    awk -F'"' -v wanted="$1 $2" '/^name = / { name = $2 } /^version = / { version = $2 }
        /^checksum = / && name " " version == wanted { print $2 }' Cargo.lock
}

# component TYPE NAME VERSION LICENCE: the fields that every component has.
component() {
    printf '"type": "%s", "name": "%s", "version": "%s", "licenses": [{"expression": "%s"}]' "$@"
}

{
    echo '{"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,'
    echo "\"metadata\": {\"component\": {$(component application ticketing "$own_version" 'MIT OR Apache-2.0')}},"
    echo '"components": ['
    echo "$crates" | while read -r name version licence; do
        printf '{%s, "purl": "pkg:cargo/%s@%s", "hashes": [{"alg": "SHA-256", "content": "%s"}]},\n' \
            "$(component library "$name" "$version" "$licence")" "$name" \
            "$(echo "$version" | sed 's/+/%2B/')" "$(checksum "$name" "$version")"
    done
    echo "{$(component library rust-std "$rust_version" 'MIT OR Apache-2.0')}]}"
} >"$directory/sbom.cdx.json"

{
    echo "ticketing contains the standard library of Rust $rust_version (MIT OR Apache-2.0) and these crates."
    echo "$crates" | while read -r name version licence; do
        printf '\n======== %s %s (%s)\n' "$name" "$version" "$licence"
        set -- "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-$version"
        cd "$1"
        texts=$(find . -type f \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'copyright*' \
            -o -iname 'notice*' \) ! -name '*.rs' | sort)
        if [ -z "$texts" ]; then
            echo "The crate contains no licence text; LICENSE-MIT and LICENSE-APACHE have the terms of those two."
            awk '/^authors = /, /\]$/' Cargo.toml
        fi
        for text in $texts; do
            printf '\n-------- %s\n\n' "${text#./}"
            cat "$text"
        done
    done
} >"$directory/NOTICES"
