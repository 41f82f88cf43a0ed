"""Pods that each renew a lease of 10 s through one library. They mount this machine's Java and Python."""

import json
import shutil
import time
from collections.abc import Callable, Iterable
from functools import cache
from pathlib import Path

from cluster import ADMIN, ticketing
from page import ROOT
from shell import create, get, run, until

# The application's namespace, which has the secret `ticketing-client`.
SHOP = "--namespace=shop"
PROGRAMS = Path(__file__).with_name("programs")
JAVA = Path(shutil.which("javac") or "javac").resolve().with_name("java")

# A pod's name is also its key.
COMMANDS = {
    "go": ["/programs/holder", "go"],
    "java": [str(JAVA), "-cp", "/programs", "Holder", "java"],
    "python": ["/usr/bin/python3", "/programs/holder.py", "python"],
    "rust": ["ticketing", "lock", "--renew", "--wait=120", "--lease=10", "rust", "-c", "echo $TICKETING_TOKEN; sleep infinity"],
}


@cache
def build() -> Path:
    programs = shutil.copytree(PROGRAMS, Path("programs").absolute())
    shutil.copytree(ROOT / "clients/python/src/ticketing", programs / "ticketing")
    run("javac", "-d", programs, PROGRAMS / "Holder.java", *ROOT.glob("clients/java/src/main/java/ticketing/*.java"))
    run("env", "-C", ROOT / "clients/go", "CGO_ENABLED=0", "go", "build", "-o", programs / "holder", programs / "holder.go")
    return programs


def start(names: Iterable[str] = COMMANDS, **pod_fields: object) -> None:
    """Starts or restarts them with the variables and the secret of the page's application."""
    spec = get("cronjob/report", SHOP)["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    (container,) = spec["containers"]
    # Without a request, a pod gets next to no time on a busy machine. With five nodes, all must fit on two cores.
    container["resources"] = {"requests": {"cpu": "100m"}}
    runtimes = {"/usr/bin", "/usr/lib", JAVA.parents[1], *Path("/etc").glob("java*")}
    for number, (inside, path) in enumerate([("/programs", build()), *((path, path) for path in runtimes)]):
        spec["volumes"].append({"name": f"host-{number}", "hostPath": {"path": str(path)}})
        container["volumeMounts"].append({"name": f"host-{number}", "mountPath": str(inside), "readOnly": True})
    for name in names:
        run("kubectl", "delete", "pod", name, SHOP, "--ignore-not-found", "--grace-period=1")
        container |= {"command": COMMANDS[name], "args": []}
        create("Pod", {"name": name, "namespace": "shop"}, spec=spec | pod_fields)
    until("the holders have started", lambda: "Pending" not in map(phase, COMMANDS))
    until("the holders have their locks", lambda: all(map(tokens, COMMANDS)))


def phase(name: str) -> str:
    return str(get("pod", name, SHOP)["status"]["phase"])


def tokens(name: str) -> list[int]:
    log = run("kubectl", "logs", name, SHOP)
    assert phase(name) == "Running", f"the holder {name} has ended:\n{log}"
    return [int(line) for line in log.splitlines() if line.isdigit()]


def has_its_lock(name: str) -> bool:
    """The holder still runs, and the cluster has its first token."""
    inspected = ticketing("ticketing-0", "inspect", "--json", name, *ADMIN)
    return phase(name) == "Running" and tokens(name) == [json.loads(inspected.stdout).get("token")]


def losers(change: Callable[[], object]) -> list[str]:
    """Returns the holders that lack their lock a whole lease after a change."""
    began = time.monotonic()
    change()
    print(f"{change.__name__}: {time.monotonic() - began:.0f} s")
    time.sleep(11)
    return [name for name in COMMANDS if not has_its_lock(name)]


def survive(*changes: Callable[[], object]) -> None:
    for change in changes:
        lost = losers(change)
        assert not lost, {name: run("kubectl", "logs", name, SHOP, "--timestamps") for name in lost}
