"""Follows deploy/kubernetes/README.md in a copy of `deploy`, in a namespace that is not the default one."""

import re
import shutil
from pathlib import Path

from shell import run, write

ROOT = Path(__file__).resolve().parents[3]
NAMESPACE = "locks"
README = "deploy/kubernetes/README.md"
OVERLAY = "deploy/kubernetes/overlays/mine/kustomization.yaml"
# A block may replace five pods, and wait after each.
BLOCK_SECONDS_MAX = 1200


def block(text: str, page: str = README) -> str:
    """Returns the one block that contains this text, with the test's namespace and image."""
    blocks = re.findall(r"```\w+\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    (found,) = (found for found in blocks if text in found)
    found = re.sub(r"(?m)^(namespace(=|: ))ticketing$", rf"\g<1>{NAMESPACE}", found)
    found = re.sub(r"newName: .*}", "newName: ticketing, newTag: local}", found)
    # Once the project has an address, the page installs the published chart.
    found = re.sub(r"oci://\S+ --version \S+", "deploy/kubernetes/chart", found)
    return re.sub(r"[\w./-]+/ticketing:[\d.]+", "ticketing:local", found).rstrip()


def shell(script: str) -> str:
    """Runs a script that may use the page's variable and functions."""
    return run("sh", "-ec", f"{block('admin() {')}\n{script}", seconds_max=BLOCK_SECONDS_MAX)


def follow(text: str) -> str:
    return shell(block(text))


def copy_sources() -> None:
    shutil.copytree(ROOT / "deploy", "deploy", symlinks=True, ignore=shutil.ignore_patterns("secrets", "mine"))


def create_namespace() -> None:
    follow("deploy/secrets.sh")
    run("kubectl", "config", "set-context", "--current", f"--namespace={NAMESPACE}")


def write_overlay(*components: str) -> None:
    """Writes the page's overlay with further components. The pods always share the one machine."""
    added = "".join(f"\n  - ../../components/{name}" for name in ("share-machines", *components))
    write(OVERLAY, block(OVERLAY).replace("components:", "components:" + added))
