"""Updates a cluster with TLS from the manifests and the chart of the last release, while holders renew their locks."""

from pathlib import Path

import first_month
import holders
import image
import page
from shell import run, write

RELEASE = "3d0cdc61"
UPDATE = 'deploy/kubernetes/update.sh "$namespace"'


def install(command: str) -> None:
    run("git", "-C", page.ROOT, "archive", "--prefix=released/", "--output", Path("released.tar").absolute(), RELEASE, "deploy")
    run("tar", "-xf", "released.tar")
    readme = str(Path("released", page.README).absolute())
    first_month.install(command, readme)
    first_month.connect(readme)
    holders.start()


def apply(sources: str, tag: str) -> str:
    write("upgraded/kustomization.yaml", {
        "namespace": page.NAMESPACE, "images": [{"name": "ticketing", "newTag": tag}],
        "resources": [f"../{sources}/kubernetes/overlays/tls"],
        "components": [f"../{sources}/kubernetes/components/share-machines"],
        "transformers": [f"../{sources}/kubernetes/transformers/certificate-names"],
    })
    return "kubectl apply --kustomize upgraded"


def update(command: str) -> None:
    first_month.replace_all_pods(f"{UPDATE} {command}")


def from_the_manifests() -> None:
    def upgrade() -> None:
        update(apply("deploy", "local"))

    install(apply("released/deploy", "released"))
    holders.survive(upgrade)


def from_the_chart() -> None:
    def upgrade() -> None:
        update(f"helm upgrade ticketing deploy/kubernetes/chart --reuse-values --set image={image.SERVER}")

    def roll_back() -> None:
        first_month.replace_all_pods(f"{UPDATE} helm rollback ticketing")

    values = f"image={image.RELEASED},shareMachines=true,certManager=true,minReadySeconds=0"
    install(f"helm install ticketing released/deploy/kubernetes/chart --set {values}")
    holders.survive(upgrade, roll_back)
