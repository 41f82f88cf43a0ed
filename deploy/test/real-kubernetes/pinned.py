"""Puts the pinned programs first in PATH, without the others that their packages bring, such as jq or openssl."""

import os
from pathlib import Path

PROGRAMS = ("coredns", "etcd", "helm", "kube-apiserver", "kube-controller-manager", "kube-proxy", "kube-scheduler",
            "kubectl", "kubelet", "prometheus")


def put_first(tools: Path) -> None:
    """Links them in the working directory. A missing one is an error, because the host's would silently replace it."""
    links = Path("pinned").absolute()
    links.mkdir()
    for name in PROGRAMS:
        (links / name).symlink_to((tools / "bin" / name).resolve(strict=True))
    os.environ["PATH"] = f"{links}:{os.environ['PATH']}"
