#!/bin/sh
# Builds the image without its binary twice, from nothing, and compares the ids and looks at the labels.
#
#   deploy/test/image.sh BASE_IMAGE
#
# The exit code is 2 if buildah can't run a container of that image here.
set -eu

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export CONTAINERS_CONF="$PWD/deploy/test/containers.conf" CONTAINERS_STORAGE_CONF="$work/storage.conf" BUILDAH_ISOLATION=chroot
printf '[storage]\ndriver = "vfs"\ngraphroot = "%s/graph"\nrunroot = "%s/run"\n' "$work" "$work" >"$work/storage.conf"
base=$(buildah pull --quiet "docker-daemon:$1") && buildah run "$(buildah from "$base")" true || exit 2

for name in first second; do
    # So that a time of the build, if there is one in the image, differs.
    sleep 1
    deploy/release/image.sh $name --quiet --no-cache --target runtime --build-arg RUNTIME_BASE="$base" \
        --iidfile "$work/$name" || exit 1
done
cmp "$work/first" "$work/second" || exit 1
labels=$(buildah inspect --type image --format '{{.OCIv1.Config.Labels}}' first)
echo "$labels" | grep "licenses:MIT.*revision:$(git rev-parse --short=12 HEAD).*version:[0-9]"
