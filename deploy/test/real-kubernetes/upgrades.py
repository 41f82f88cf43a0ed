"""Updates a cluster with TLS from the manifests and the chart of 0.4.2, while holders renew their locks."""

from pathlib import Path

import first_month
import holders
import image
import operators
import page
from cluster import uids
from shell import get, run, write

RELEASE = "440e5ff7"
UPDATE = 'deploy/kubernetes/update.sh "$namespace"'


def install(command: str) -> None:
    run("git", "-C", page.ROOT, "archive", "--prefix=released/", "--output", Path("released.tar").absolute(), RELEASE, "deploy")
    run("tar", "-xf", "released.tar")
    # That release's certificates fit another namespace only after this edit.
    certificates = Path("released").glob("**/tls/*certificates.yaml")
    run("sed", "-i", f"s/[.]ticketing[.]svc/.{page.NAMESPACE}.svc/", *certificates)
    first_month.install(command)
    first_month.connect()
    holders.start()


def change_only_the_manifests(command: str) -> None:
    before = uids()
    page.shell(f"{UPDATE} {command}")
    assert uids() == before
    assert get("statefulset/ticketing")["spec"]["minReadySeconds"] > 0


def apply(sources: str, tag: str, *transformers: str) -> str:
    write("upgraded/kustomization.yaml", {
        "namespace": page.NAMESPACE, "images": [{"name": "ticketing", "newTag": tag}],
        "resources": [f"../{sources}/kubernetes/overlays/tls"],
        "components": [f"../{sources}/kubernetes/components/share-machines"],
        "transformers": [f"../{sources}/kubernetes/transformers/{name}" for name in transformers],
    })
    return "kubectl apply --kustomize upgraded"


def from_the_manifests() -> None:
    def new_manifests() -> None:
        change_only_the_manifests(apply("deploy", "released", "certificate-names"))
        operators.issue_certificates()

    def new_image() -> None:
        first_month.replace_all_pods(f"{UPDATE} {apply('deploy', 'local', 'certificate-names')}")

    install(apply("released/deploy", "released"))
    holders.survive(new_manifests, new_image)


def from_the_chart() -> None:
    """`--reuse-values` leaves out the defaults of all values that are new."""
    upgrade = "helm upgrade ticketing deploy/kubernetes/chart --reuse-values"

    def new_chart() -> None:
        change_only_the_manifests(upgrade)

    def new_image_and_monitoring() -> None:
        first_month.replace_all_pods(f"{UPDATE} {upgrade} --set image={image.SERVER},monitoring.enabled=true")
        first_month.check_metrics(3, job_key="")

    install(f"""cd released/deploy/kubernetes
        k apply --filename overlays/tls/certificates.yaml --filename overlays/tls/peer-certificates.yaml
        helm install ticketing ./chart --set image={image.RELEASED},shareMachines=true \\
            --set tlsSecretName=ticketing-tls,peerTlsSecretName=ticketing-peer-tls""")
    holders.survive(new_chart, new_image_and_monitoring)
