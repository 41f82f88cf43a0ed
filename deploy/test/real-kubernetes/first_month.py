"""Follows the Kubernetes page from an empty cluster, with TLS, monitoring and the manifests' own timings."""

import json
from pathlib import Path

import holders
import image
import operators
import page
import runbooks
from cluster import address, evict, leader, pods, status, take_lock, uids
from control_plane import add_volume
from holders import SHOP
from shell import get, run, until, write
from updates import refused_shrink

APPLY = f"kubectl apply --kustomize {Path(page.OVERLAY).parent}"
HELM_INSTALL = page.block("helm install") + " --set shareMachines=true"


def install(command: str, readme: str = page.README) -> None:
    operators.define_kinds()
    page.create_namespace()
    for _ in range(3):
        add_volume()
    page.shell(command)
    operators.issue_certificates()
    print(page.shell(page.block("admin status", readme)))


def connect(readme: str = page.README) -> None:
    """The application runs under the restricted standard, which also admits the pods of the recipes."""
    page.shell(page.block("generic ticketing-client", readme))
    assert get("secret/ticketing-client", SHOP)["data"].keys() == {"addrs", "auth-token", "ca.pem"}
    run("kubectl", "label", "namespace/shop", "pod-security.kubernetes.io/enforce=restricted")
    write("report.yaml", page.block("kind: CronJob", readme))
    output = page.follow("admin jobs")
    print(output)
    # The application has this build's image, even while the nodes run a released one.
    assert run(image.SERVER_ROOT / "usr/local/bin/ticketing", "--version") in output
    jobs = json.loads(page.shell("admin jobs --json"))["jobs"]
    assert [(job["key"], job["state"]) for job in jobs] == [("shop/report", "ok")], jobs
    for kind in ("CronJob", "Pod"):
        recipe = page.block(f"kind: {kind}", "docs/guide/RECIPES.md").replace("name: report", "name: recipe")
        run("kubectl", "create", SHOP, "--dry-run=server", "--warnings-as-errors", "--filename=-", stdin=recipe)
    # The holders mount folders of the machine.
    run("kubectl", "label", "namespace/shop", "pod-security.kubernetes.io/enforce-")


def check_metrics(nodes: int, job_key: str) -> None:
    operators.check_prometheus(f"sum(up) == {nodes}", f'ticketing_job_failed{{key="{job_key}"}}')


def replace_all_pods(script: str) -> None:
    before = uids()
    page.shell(script)
    assert not before & uids()


def restart() -> None:
    replace_all_pods(page.block("rollout restart"))


def renew_the_authorities() -> None:
    """After the restart, the holders must accept the new certificate with their old copy of the CA's."""
    operators.issue_certificates(renew_authorities=True)
    assert get("secret/ticketing-tls")["data"]["ca.crt"] != get("secret/ticketing-client", SHOP)["data"]["ca.pem"]
    restart()


def list_services(count: int) -> None:
    """Changes the application's addresses. Only pods that start later get them."""
    addresses = ",".join(f"ticketing-{pod}.{page.NAMESPACE}.svc:5225" for pod in range(count))
    run("kubectl", "patch", "secret/ticketing-client", SHOP, "--patch", json.dumps({"stringData": {"addrs": addresses}}))


def check_size(nodes: int) -> None:
    members = sorted((member["address"], member["kind"]) for member in status(leader())["members"])
    assert members == [(address(pod), "voter") for pod in range(nodes)], members
    assert len(pods()) == len(get("persistentvolumeclaims")["items"]) == nodes
    page.shell("admin status --check")


def grow(script: str = page.block("replicas=5")) -> None:
    """The certificates stay those of the installation."""
    add_volume()
    add_volume()
    replace_all_pods(script)
    check_size(5)


def let_a_new_pod_lead() -> None:
    if leader() != 4:
        page.shell(f"admin leader transfer --to {address(4)} --yes")
    until("pod 4 leads", lambda: status(0)["leader"] == address(4))
    take_lock()


def evict_the_new_leader() -> None:
    """It then leads again, while DNS caches may still have its old address."""
    assert leader() == 4
    evict(4)
    let_a_new_pod_lead()


def shrink() -> None:
    page.follow("members remove")
    replace_all_pods(page.block("--set replicas=3"))
    check_size(3)


def shrink_without_removing_members() -> None:
    """The page's last step alone evicts no pod and deletes no claim. Restoring the replicas undoes it."""
    refused_shrink("sh", "-c", f"{page.block('admin() {')}\n{page.block('--set replicas=3')}")
    assert len(get("persistentvolumeclaims")["items"]) == 5
    assert "no pod needed replacing" in page.shell(page.block("helm rollback").splitlines()[-1])
    check_size(5)


def use_identities() -> None:
    replace_all_pods(page.block("identitiesSecretName"))
    take_lock(lease_seconds=250)
    assert json.loads(page.shell("admin inspect --json demo"))["identity"] == "clients"


def with_helm() -> None:
    install(HELM_INSTALL)
    connect()
    list_services(5)
    holders.start()
    holders.survive(renew_the_authorities, grow, let_a_new_pod_lead, evict_the_new_leader,
                    shrink, grow, shrink_without_removing_members)
    check_metrics(5, job_key="")
    use_identities()
    check_metrics(5, job_key="shop/report")


def with_kustomize() -> None:
    """Covers what differs from Helm, and then the runbooks."""
    page.write_overlay()
    install(APPLY)
    connect()
    check_metrics(3, job_key="")
    runbooks.check()
    page.write_overlay("five-nodes")
    _, promote_and_update = page.block("replicas=5").split("\n", 1)

    def grow_by_the_overlay() -> None:
        grow(f"{APPLY}\n{promote_and_update}")

    list_services(5)
    holders.start()
    holders.survive(grow_by_the_overlay, let_a_new_pod_lead, evict_the_new_leader)
