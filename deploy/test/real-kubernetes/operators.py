"""Stand-ins for cert-manager and the Prometheus operator. Each acts once on the objects that the API server has."""

import base64
import json
from functools import cache
from pathlib import Path
from typing import Any
from urllib.error import URLError
from urllib.parse import quote
from urllib.request import urlopen

import image
import page
from control_plane import ADDRESS
from shell import create, get, run, spawn, until, write

KINDS = {"cert-manager.io": ["Certificate", "Issuer"], "monitoring.coreos.com": ["PodMonitor", "PrometheusRule"]}
USAGES = {"server auth": "serverAuth", "client auth": "clientAuth"}
PROMETHEUS = f"{ADDRESS}:9090"
# What kube-prometheus-stack selects, if its release has that name.
SELECTOR = "--selector=release=kube-prometheus-stack"


def define_kinds() -> None:
    """The definitions have no schemas, so they accept any field."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for group, kinds in KINDS.items():
        for kind in kinds:
            plural = f"{kind.lower()}s"
            create("CustomResourceDefinition", {"name": f"{plural}.{group}"}, apiVersion="apiextensions.k8s.io/v1", spec={
                "group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
            })
    run("kubectl", "wait", "customresourcedefinitions", "--all", "--for=condition=Established")


def issue_certificates(renew_authorities: bool = False) -> None:
    """Writes each Certificate's secret, with the names, usages and issuer that it asks for."""
    for item in sorted(get("certificates")["items"], key=lambda item: not item["spec"].get("isCA")):
        spec, name = item["spec"], item["spec"]["secretName"]
        authority = get("issuer", spec["issuerRef"]["name"])["spec"].get("ca", {}).get("secretName", name)
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-keyout", f"{name}.key"]
        # Since cert-manager 1.18, the default is a new key.
        if spec["privateKey"].get("rotationPolicy") == "Never" and Path(f"{name}.key").exists():
            key = ["-key", f"{name}.key"]
        request = ["openssl", "req", "-x509", "-config", "/dev/null", *key,
                   "-noenc", "-subj", f"/CN={name}", "-days", int(spec["duration"].removesuffix("h")) // 24,
                   "-out", f"{name}.crt", "-addext", "subjectKeyIdentifier=hash"]
        if not spec.get("isCA"):
            run(*request, "-CA", f"{authority}.crt", "-CAkey", f"{authority}.key",
                "-addext", "subjectAltName=" + ",".join(f"DNS:{host}" for host in spec["dnsNames"]),
                "-addext", "extendedKeyUsage=" + ",".join(USAGES[usage] for usage in spec["usages"] if usage in USAGES))
        elif renew_authorities or not Path(f"{name}.crt").exists():
            run(*request, "-addext", "basicConstraints=critical,CA:true", "-addext", "keyUsage=critical,keyCertSign")
        secret = run("kubectl", "create", "secret", "generic", name, "--dry-run=client", "--output=json",
                     f"--from-file=tls.crt={name}.crt,tls.key={name}.key,ca.crt={authority}.crt")
        run("kubectl", "apply", "--filename=-", stdin=secret)


def scrape_job() -> dict[str, Any]:
    """Translates the PodMonitor."""
    (monitor,) = get("podmonitors", SELECTOR)["items"]
    (endpoint,) = monitor["spec"]["podMetricsEndpoints"]
    selector = ",".join(f"{name}={value}" for name, value in monitor["spec"]["selector"]["matchLabels"].items())
    namespace = monitor["metadata"]["namespace"]
    job = {
        "job_name": f"{namespace}/ticketing", "metrics_path": endpoint["path"], "scrape_interval": endpoint["interval"],
        "kubernetes_sd_configs": [{"role": "pod", "kubeconfig_file": "kubeconfig", "namespaces": {"names": [namespace]},
                                   "selectors": [{"role": "pod", "label": selector}]}],
        "relabel_configs": [
            {"action": "keep", "source_labels": ["__meta_kubernetes_pod_container_port_name"], "regex": endpoint["port"]},
        ],
    }
    if token := endpoint.get("authorization", {}).get("credentials"):
        encoded = get("secret", token["name"])["data"][token["key"]]
        job["authorization"] = {"credentials": base64.b64decode(encoded).decode()}
    return job


@cache
def expose_prometheus() -> None:
    """Creates the operator's service. Prometheus runs outside a pod, so an idle pod with the machine's address stands for it."""
    namespace = "--namespace=monitoring"
    create("Namespace", {"name": "monitoring"})
    until("pods can be created", lambda: get("serviceaccounts", namespace)["items"])
    run("kubectl", "run", "prometheus", namespace, f"--image={image.SANDBOX}", '--overrides={"spec": {"hostNetwork": true}}')
    run("kubectl", "wait", "pod/prometheus", namespace, "--for=condition=Ready", "--timeout=4m")
    create("Service", {"name": "prometheus-operated", "namespace": "monitoring"},
           spec={"clusterIP": "None", "selector": {"run": "prometheus"}, "ports": [{"name": "web", "port": 9090}]})
    until("the service has its pod", lambda: ADDRESS in run("kubectl", "get", "endpointslices", namespace))


def ask_prometheus(path: str) -> Any:
    try:
        with urlopen(f"http://{PROMETHEUS}/api/v1/{path}") as response:
            return json.load(response)["data"]
    except URLError:
        return {}


def check_prometheus(*queries: str) -> None:
    """A real Prometheus loads the rules, and scrapes the pods until each query has a result."""
    (alerts,) = get("prometheusrules", SELECTOR)["items"]
    rules = write("rules.yaml", alerts["spec"])
    config = write("prometheus.yaml", {"rule_files": [str(rules)], "scrape_configs": [scrape_job()]})
    prometheus = spawn("prometheus", **{"config.file": config, "web.listen-address": PROMETHEUS, "storage.tsdb.path": "series"})
    until(f"Prometheus finds {queries}",
          lambda: all(ask_prometheus(f"query?query={quote(query)}").get("result") for query in queries))
    expose_prometheus()
    assert "TicketingNoLeader" in page.follow("prometheus-operated")
    prometheus.terminate()
    prometheus.wait()
    run("rm", "-r", "series")
