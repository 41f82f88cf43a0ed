#!/bin/sh
# Builds the image so that the same commit gives the same image id. Run it in the root of the sources.
#
#   deploy/release/image.sh NAME [ARGUMENTS OF `buildah build`]
#
# `docker build` writes the time of the build into layers and history. buildah writes the time of the
# commit instead. The format is OCI's, which has no health check: Docker's would contain random names.
set -eu

name=${1:?usage: image.sh NAME [ARGUMENTS]}
shift
exec buildah build --file deploy/Dockerfile --identity-label=false --tag "$name" \
    --timestamp "$(git log -1 --format=%ct)" \
    --build-arg REVISION="$(git rev-parse --short=12 HEAD)" \
    --build-arg VERSION="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)" "$@" .
