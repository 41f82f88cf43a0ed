"""The commands of the runbooks, read from their pages. A block that has no name here fails the import."""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# Every test of this folder imports this module first.
sys.path.insert(0, str(ROOT / "tests/kit"))


def sections(page: str) -> dict[str, list[str]]:
    """Returns the `sh` blocks under each heading that has any. A line whose comment names an exit code must end with it."""
    text = re.sub(r"(?m)^(\w.*?) +# .*exit code (\d+)$", r"code=0; \1 || code=$?; [ $code = \2 ]", (ROOT / page).read_text())
    parts = (part.partition("\n") for part in re.split(r"(?m)^#+ ", text))
    return {heading: found for heading, _, body in parts if (found := re.findall(r"(?s)```sh\n(.*?)```", body))}


_PAGES = "RECOVERY DISKS STARTING ROTATION ADMINISTRATION ADDRESSES PACKAGES"
_unread = {heading: found for page in _PAGES.split() for heading, found in sections(f"docs/operations/{page}.md").items()}

EMPTY, START, PROMOTE = _unread.pop("Replace a node")
ADD_HOST, SWAP_HOSTS = _unread.pop("A new host")
DISABLE, REMOVE_HOST, DELETE_FOLDER = _unread.pop("Grow and shrink")
STOP, INSPECT_DATA, RECOVER, PRINT_TOKEN = _unread.pop("Lost quorum")
SAVE, RESTORE = _unread.pop("Backup and restore")
[RECOVER_FROM_TOKEN] = _unread.pop("Without any data")
COMPOSE = _unread.pop("With Compose")
# deploy/test/real-kubernetes runs these.
del _unread["On Kubernetes"]
[BOOTSTRAP] = _unread.pop("The first start")
[RESTART] = _unread.pop("A rolling restart")
NEW_SECRET, ADD_SECRET, DROP_SECRET = _unread.pop("The auth token, the admin token and the cluster secret")
RENEW, INSTALL_CERTIFICATE = _unread.pop("A certificate")
RENEW_CA, INSTALL_RENEWED_CA = _unread.pop("The CA")
NEW_CA, INSTALL_CA, INSTALL_PAIR = _unread.pop("A new CA")
[OPENSSL] = _unread.pop("Enabling TLS between nodes")
[CHECK_CLIENT_TLS] = _unread.pop("Enabling TLS for clients")
[INSPECT_LOCK] = _unread.pop("A stuck lock")
ADMIN_ON_NODE, ADMIN_FROM_AFAR = _unread.pop("Connecting")
[INSPECT_CLUSTER] = _unread.pop("Inspecting a cluster")
[CHANGE_CLUSTER] = _unread.pop("Changing a running cluster")
MOVE_NODE = _unread.pop("Move one node")
MOVE_CLUSTER = _unread.pop("Move the whole cluster")
# deploy/test/debian.sh runs this.
del _unread["Without our unit"]
# Only GitHub can answer this.
del _unread["Verifying a download"]
assert not _unread, f"no test runs these commands: {_unread}"

[INSTALL] = [block for block in sections("deploy/README.md")["Machines"] if block.startswith("sudo install")]


def retrying(block: str) -> str:
    """Repeats each change to the membership while it exits with 69, as the page advises."""
    # On a busy machine the next leader may be too slow, and a transfer then fails.
    block = re.sub(r"(?m)^if .* leader transfer .*; fi$", r"until \g<0>; do sleep 1; done", block)
    return re.sub(r"(?m)^\w+ members .*--yes$", r"until \g<0>; do [ $? = 69 ]; sleep 1; done", block)


def with_short_quarantine(block: str) -> str:
    return block.replace("--yes", "--quarantine 2 --yes")
