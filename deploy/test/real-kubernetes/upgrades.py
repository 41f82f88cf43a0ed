"""Updates a cluster with TLS from the manifests and the chart of 0.5.0, while holders with that page's addresses renew their locks."""

from pathlib import Path

import first_month
import holders
import image
import operators
import page
from cluster import drain, uids
from shell import get, run, write

RELEASE = "ba1e580a"
UPDATE = 'deploy/kubernetes/update.sh "$namespace"'
HELM_INSTALL = f"helm install ticketing released/deploy/kubernetes/chart --set image={image.RELEASED},shareMachines=true,certManager=true"


def install(command: str) -> None:
    run("git", "-C", page.ROOT, "archive", "--prefix=released/", "--output", Path("released.tar").absolute(), RELEASE, "deploy")
    run("tar", "-xf", "released.tar")
    first_month.install(command)
    first_month.connect(str(Path("released", page.README).absolute()))
    holders.start()


def change_only_the_manifests(command: str) -> None:
    before = uids()
    page.shell(f"{UPDATE} {command}")
    assert uids() == before
    assert get("statefulset/ticketing")["spec"]["minReadySeconds"] > 0
    operators.issue_certificates()


def switch_the_holders() -> None:
    """With today's addresses and variables, they no longer need the wait."""
    first_month.list_services(3)
    run("kubectl", "apply", holders.SHOP, "--filename=-", stdin=page.block("kind: CronJob"))
    holders.start()
    holders.survive(drain)


def apply(sources: str, tag: str) -> str:
    write("upgraded/kustomization.yaml", {
        "namespace": page.NAMESPACE, "images": [{"name": "ticketing", "newTag": tag}],
        "resources": [f"../{sources}/kubernetes/overlays/tls"],
        "components": [f"../{sources}/kubernetes/components/share-machines"],
        "transformers": [f"../{sources}/kubernetes/transformers/certificate-names"],
    })
    return "kubectl apply --kustomize upgraded"


def from_the_manifests() -> None:
    def new_manifests() -> None:
        change_only_the_manifests(apply("deploy", "released"))

    def new_image() -> None:
        first_month.replace_all_pods(f"{UPDATE} {apply('deploy', 'local')}")

    install(apply("released/deploy", "released"))
    holders.survive(new_manifests, new_image)
    switch_the_holders()


def from_the_chart() -> None:
    """`--reuse-values` leaves out the defaults of all values that are new."""
    upgrade = "helm upgrade ticketing deploy/kubernetes/chart --reuse-values"

    def new_chart() -> None:
        change_only_the_manifests(upgrade)

    def roll_the_chart_back() -> None:
        change_only_the_manifests("helm rollback ticketing")

    def new_image_and_monitoring() -> None:
        monitoring = "monitoring.enabled=true,monitoring.labels.release=kube-prometheus-stack"
        first_month.replace_all_pods(f"{UPDATE} {upgrade} --set image={image.SERVER},{monitoring}")
        first_month.check_metrics(3, job_key="")

    install(HELM_INSTALL)
    holders.survive(new_chart, roll_the_chart_back, new_chart, new_image_and_monitoring)
    switch_the_holders()
