# The objects come from kustomize's files, through the links in this folder, so the two can't differ.
# `helm package` puts the files themselves into the archive.
apiVersion: v2
name: ticketing
description: "A clustered lock service: named locks with leases and fencing tokens"
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.30.0-0"
