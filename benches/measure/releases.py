"""Optimised builds of released commits."""

import functools
import os
import subprocess

from .processes import ROOT, TARGET


@functools.cache
def released_binary(commit: str) -> str:
    """Returns RELEASED_BINARY, or builds that release from the history of the repository."""
    if "RELEASED_BINARY" in os.environ:
        return os.environ["RELEASED_BINARY"]
    sources = TARGET / f"release-{commit}"
    sources.mkdir(parents=True, exist_ok=True)
    archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
    subprocess.run(["tar", "--extract"], input=archive, cwd=sources, check=True)
    subprocess.run(["cargo", "build", "--release", "--locked", "--target-dir=target"], cwd=sources, check=True)
    return str(sources / "target/release/ticketing")
