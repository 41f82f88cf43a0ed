#!/bin/sh
# Makes the Debian package of a binary that this machine can run or emulate, and prints its path. Run it in the root
# of the sources. It needs cargo and the binutils of that architecture, but not root. The same inputs give the same bytes.
#
#   deploy/debian/build.sh BINARY DIRECTORY [REVISION]
#
# DEBFULLNAME and DEBEMAIL name another maintainer than the project's.
set -eu
umask 022

binary=${1:?usage: build.sh BINARY DIRECTORY [REVISION]}
directory=${2:?usage: build.sh BINARY DIRECTORY [REVISION]}
version=$("$binary" --version | cut -d' ' -f2)-${3:-1}
target=$("$binary" --version | sed 's/.*, \(.*\))$/\1/')
case $target in
x86_64-*) architecture=amd64 ;;
aarch64-*) architecture=arm64 ;;
*) architecture=$(dpkg --print-architecture) ;;
esac
strip=$(command -v "${target%%-*}-linux-gnu-strip" || echo strip)
# deploy/release/set-address writes the next line.
name="Ticketing" email="ticketing@example.org" homepage=""
maintainer="${DEBFULLNAME:-$name} <${DEBEMAIL:-$email}>"
export SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/ticketing
documents=usr/share/doc/ticketing

# put PATH: writes standard input to a file of the package.
put() {
    mkdir -p "$(dirname "$root/$1")"
    cat >"$root/$1"
}

install -D --strip --strip-program="$strip" "$binary" "$root/usr/bin/ticketing"
install -d "$root/etc/ticketing"
# The unit without its first paragraph, which says how to install it by hand.
paths='s,/usr/local/bin/,/usr/bin/,; s,/etc/ticketing/ticketing.env,/etc/default/ticketing,'
sed "1,/^\$/d; $paths" deploy/systemd/ticketing.service | put lib/systemd/system/ticketing.service
sed "$paths" deploy/systemd/ticketing.env | put etc/default/ticketing

"$binary" completions bash | put usr/share/bash-completion/completions/ticketing
"$binary" completions zsh | put usr/share/zsh/vendor-completions/_ticketing
"$binary" completions fish | put usr/share/fish/vendor_completions.d/ticketing.fish
mkdir -p "$root/usr/share/man/man1"
"$binary" man --out "$root/usr/share/man/man1"

deploy/release/notices.sh "$root/$documents" "$target"
put $documents/copyright <<END
Ticketing may be used under the Apache License 2.0 (/usr/share/common-licenses/Apache-2.0) or
under the licence below. NOTICES.gz has the licences of the libraries in the binary.

$(cat LICENSE-MIT)
END
put $documents/changelog <CHANGELOG.md
put $documents/changelog.Debian <<END
ticketing ($version) unstable; urgency=medium

  * See changelog.gz.

 -- $maintainer  $(date --utc --rfc-email --date="@$SOURCE_DATE_EPOCH")
END
gzip -9n "$root"/usr/share/man/man1/* "$root/$documents"/changelog* "$root/$documents/NOTICES"

install -D -t "$root/DEBIAN" deploy/debian/postinst deploy/debian/prerm deploy/debian/postrm
echo /etc/default/ticketing | put DEBIAN/conffiles
(cd "$root" && find lib usr -type f | LC_ALL=C sort | xargs md5sum) | put DEBIAN/md5sums
# dpkg-shlibdeps would go by this machine's libraries, which may be newer or of another architecture.
needs=$(readelf --dynamic --version-info "$binary")
glibc=$(echo "$needs" | sed -n 's/.*Name: GLIBC_\([0-9.]*\) .*/\1/p' | sort --version-sort | tail -n 1)
libgcc=$(echo "$needs" | sed -n 's/.*(NEEDED).*libgcc_s.*/, libgcc-s1/p')
# The unit reloads with the `kill` of procps.
put DEBIAN/control <<END
Package: ticketing
Version: $version
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $(($(find "$root/usr" -type f -exec cat {} + | wc -c) / 1024))
Depends: procps${glibc:+, libc6 (>= $glibc)}$libgcc
Section: net
Priority: optional
Description: clustered lock service with leases and fencing tokens
 The nodes of a cluster agree on each grant through Raft and write it to disk.
 This package has the server and the command line, which runs commands under
 a lock. The server does not start until it is configured and enabled.
END
[ -z "$homepage" ] || echo "Homepage: $homepage" >>"$root/DEBIAN/control"

mkdir -p "$directory"
package=$directory/ticketing_${version}_$architecture.deb
dpkg-deb --root-owner-group -Zgzip -z6 --build "$root" "$package" >/dev/null
echo "$package"
