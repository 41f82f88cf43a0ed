#!/bin/sh
# Builds the image so that the same commit and profile give the same image id. Run it in the root of
# the sources. `binary.sh` or `profile.sh` records the profile.
#
#   PGO_PROFILE=PATH deploy/release/image.sh NAME [ARGUMENTS OF `buildah build`]
#
# `docker build` writes the time of the build into layers and history. buildah writes the time of the
# commit instead. The format is OCI's, which has no health check: Docker's would contain random names.
set -eu

name=${1:?usage: image.sh NAME [ARGUMENTS]}
shift
if [ -n "${PGO_PROFILE-}" ]; then
    set -- --volume "$(realpath "$PGO_PROFILE"):/ticketing.profdata:ro" --build-arg PGO_PROFILE=/ticketing.profdata "$@"
elif ! echo "$*" | grep --quiet -e '--target.runtime'; then
    echo "PGO_PROFILE is not set, so the binary is built without link-time and profile-guided optimisation" >&2
fi
exec buildah build --file deploy/Dockerfile --identity-label=false --tag "$name" \
    --timestamp "$(git log -1 --format=%ct)" \
    --build-arg REVISION="$(git rev-parse --short=12 HEAD)" \
    --build-arg VERSION="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)" "$@" .
