#!/usr/bin/env python3
"""Renders the Kubernetes manifests and checks them without a cluster.

    kubernetes.py TICKETING_BINARY

Every overlay is rendered by `kubectl kustomize`, and every object in it is held against the schemas
of the three newest Kubernetes versions that the package kubernetes-validate knows, in strict mode:
an unknown field is an error. Objects of other projects (cert-manager, Prometheus' operator) have no
schema there; their kinds are listed below, and an unlisted one is an error.

Schemas say nothing about what belongs together, so this is checked as well: names and selectors
that refer to each other, the rules of the restricted pod security standard, and that each variable
given to the binary is one that it reads.

The Helm chart must give the objects of the base and its components. The manifests in the manual meet the schemas too.
"""

import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

import kubernetes_validate
import yaml

OVERLAYS = pathlib.Path(__file__).resolve().parent.parent / "kubernetes"
RENDERED = ["base", "overlays/tls", "overlays/monitoring"]
VERSIONS = 3
FOREIGN = {
    "cert-manager.io/v1": {"Certificate", "Issuer"},
    "monitoring.coreos.com/v1": {"PodMonitor", "PrometheusRule"},
}
# Variables that the manifests use to make others.
HELPERS = {"POD_NAME", "POD_NAMESPACE"}

failures = []


def expect(condition, complaint):
    if not condition:
        failures.append(complaint)


def render(overlay):
    command = ["kubectl", "kustomize", str(OVERLAYS / overlay)]
    text = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    return list(yaml.safe_load_all(text))


def render_the_pages_overlay(*components, **fields):
    """Renders it in the namespace `locks`, with these components and fields in place of its own."""
    (text,) = re.findall(r"```yaml\n(# deploy/.*?)```", (OVERLAYS / "README.md").read_text(), re.DOTALL)
    overlay = yaml.safe_load(text) | {"namespace": "locks", "images": []} | fields
    overlay["components"] = [f"../../components/{name}" for name in components]
    with tempfile.TemporaryDirectory(dir=OVERLAYS / "overlays") as folder:
        pathlib.Path(folder, "kustomization.yaml").write_text(yaml.dump(overlay))
        return render(folder)


def check_schemas(overlay, objects, versions):
    for item in objects:
        name = f"{overlay}: {item['kind']} {item['metadata']['name']}"
        if item["apiVersion"] in FOREIGN:
            expect(item["kind"] in FOREIGN[item["apiVersion"]], f"{name}: an unknown kind")
            continue
        for version in versions:
            try:
                kubernetes_validate.validate(item, version, strict=True)
            except kubernetes_validate.ValidationError as error:
                where = ".".join(str(part) for part in error.path)
                expect(False, f"{name}, Kubernetes {version}: {where}: {error.message}")
            except kubernetes_validate.SchemaNotFoundError as error:
                expect(False, f"{name}, Kubernetes {version}: {error.message}")


def one(objects, kind, name="ticketing"):
    found = [o for o in objects if o["kind"] == kind and o["metadata"]["name"] == name]
    if len(found) != 1:
        sys.exit(f"there are {len(found)} objects {kind} {name}")
    return found[0]


def check_pod_service(overlay: str, service: dict, namespace: str) -> None:
    name, spec = service["metadata"]["name"], service["spec"]
    who = f"{overlay}: the service {name}"
    expect(service["metadata"].get("namespace") == namespace, f"{who} is in another namespace")
    expect(spec["selector"] == {"statefulset.kubernetes.io/pod-name": name}, f"{who} selects other pods")
    expect("clusterIP" not in spec, f"{who} gets no address of its own")
    expect(spec.get("publishNotReadyAddresses"), f"{who} hides a leader that is not ready yet")
    expect([port["targetPort"] for port in spec["ports"]] == ["client", "api"], f"{who} has other ports")


def check_references(overlay, objects, settings):
    stateful_set = one(objects, "StatefulSet")
    spec = stateful_set["spec"]
    pod = spec["template"]["spec"]
    (container,) = pod["containers"]
    labels = spec["template"]["metadata"]["labels"].items()
    headless = one(objects, "Service", spec["serviceName"])
    expect(headless["spec"]["clusterIP"] == "None", f"{overlay}: the peers' service has an address")
    expect(headless["spec"]["publishNotReadyAddresses"], f"{overlay}: only ready nodes are found")
    one(objects, "ServiceAccount", pod["serviceAccountName"])

    selectors = {
        "StatefulSet": spec["selector"]["matchLabels"],
        "PodDisruptionBudget": one(objects, "PodDisruptionBudget")["spec"]["selector"]["matchLabels"],
        "NetworkPolicy": one(objects, "NetworkPolicy")["spec"]["podSelector"]["matchLabels"],
    }
    pod_names = [f"ticketing-{ordinal}" for ordinal in range(spec["replicas"])]
    for name in pod_names:
        check_pod_service(overlay, one(objects, "Service", name), stateful_set["metadata"]["namespace"])
    for service in (o for o in objects if o["kind"] == "Service" and o["metadata"]["name"] not in pod_names):
        selectors[f"Service {service['metadata']['name']}"] = service["spec"]["selector"]
    for constraint in pod["topologySpreadConstraints"]:
        selectors[constraint["topologyKey"]] = constraint["labelSelector"]["matchLabels"]
    for who, selector in selectors.items():
        expect(selector.items() <= labels, f"{overlay}: {who} selects other pods: {selector}")

    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    used = [container[probe]["httpGet"]["port"]
            for probe in ("startupProbe", "livenessProbe", "readinessProbe")]
    used += [port["targetPort"] for o in objects if o["kind"] == "Service"
             for port in o["spec"]["ports"]]
    used += [port["port"] for policy in objects if policy["kind"] == "NetworkPolicy"
             for rule in policy["spec"].get("ingress", []) for port in rule["ports"]]
    for name in used:
        expect(name in ports, f"{overlay}: no port is called {name}")
    outwards = {port["port"] for rule in one(objects, "NetworkPolicy")["spec"]["egress"]
                for port in rule["ports"]}
    expect({"peer", "client"} <= outwards, f"{overlay}: a pod does not reach the leader's ports")

    volumes = {volume["name"] for volume in pod["volumes"]}
    volumes |= {claim["metadata"]["name"] for claim in spec["volumeClaimTemplates"]}
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    expect(volumes == mounts.keys(), f"{overlay}: volumes {volumes}, mounts {mounts.keys()}")

    environment = {entry["name"]: entry.get("value") for entry in container["env"]}
    unknown = environment.keys() - settings - HELPERS
    expect(not unknown, f"{overlay}: the binary does not read {unknown}")
    for name, value in environment.items():
        if name.endswith(("_FILE", "TLS_CERT", "TLS_KEY", "TLS_CA")):
            expect(any(value.startswith(path + "/") for path in mounts.values()),
                   f"{overlay}: {name} is outside of every volume")
    for position, (name, value) in enumerate(environment.items()):
        expect(set(re.findall(r"\$\((\w+)\)", value or "")) <= set(list(environment)[:position]),
               f"{overlay}: {name} refers to a variable that is not set before it")
    # As the kubelet would: the pods' names are the members of the cluster.
    peers = environment["CLUSTER_PEERS"].split(",")
    own = [environment["CLUSTER_SELF"].replace("$(POD_NAME)", f"ticketing-{ordinal}")
           for ordinal in range(spec["replicas"])]
    expect(peers == own, f"{overlay}: the members {peers} are not the pods {own}")
    expect(all(f".{spec['serviceName']}." in peer for peer in peers),
           f"{overlay}: the members have no names in the peers' service")
    expect(environment.get("ADMIN_BIND", "").endswith(f":{ports['admin']}"),
           f"{overlay}: the admin endpoint is not on its port")
    expect(environment.get("HTTP_BIND") == (f"0.0.0.0:{ports['api']}" if "TLS_CERT" in environment else None),
           f"{overlay}: the HTTP API must be on its port with TLS, and off without")
    expect(pod["terminationGracePeriodSeconds"] >
           container["lifecycle"]["preStop"]["sleep"]["seconds"] + 10,
           f"{overlay}: no time to hand the lead over")
    certificates = [o for o in objects if o["kind"] == "Certificate"]
    for volume in pod["volumes"]:
        if "secret" in volume:
            expect(volume["secret"].get("defaultMode") == 0o440,
                   f"{overlay}: a server refuses or can't read the files of {volume['name']}")
        if volume["name"] in ("tls", "peer-tls"):
            (certificate,) = [c for c in certificates
                              if c["spec"]["secretName"] == volume["secret"]["secretName"]]
            namespace = stateful_set["metadata"]["namespace"]
            hosts = {peer.replace("$(POD_NAMESPACE)", namespace).split(":")[0] for peer in peers}
            # A wildcard, so that the certificate also fits the pods that are added later.
            hosts = {"*." + host.partition(".")[2] for host in hosts}
            if volume["name"] == "tls":
                hosts |= {f"{name}.{namespace}.svc" for name in ("ticketing", *pod_names)}
            expect(hosts <= set(certificate["spec"]["dnsNames"]),
                   f"{overlay}: the certificate is not for {hosts}")


def check_restricted(overlay, objects):
    """The rules of the restricted pod security standard that concern these pods."""
    labels = one(objects, "Namespace", one(objects, "StatefulSet")["metadata"]["namespace"])["metadata"]["labels"]
    expect(labels["pod-security.kubernetes.io/enforce"] == "restricted",
           f"{overlay}: the namespace does not enforce the restricted standard")
    pod = one(objects, "StatefulSet")["spec"]["template"]["spec"]
    expect(pod["securityContext"]["runAsNonRoot"] and pod["securityContext"]["runAsUser"] > 0,
           f"{overlay}: runs as root")
    expect(pod["securityContext"]["seccompProfile"]["type"] == "RuntimeDefault",
           f"{overlay}: no seccomp profile")
    expect(not any(pod.get(shared) for shared in ("hostNetwork", "hostPID", "hostIPC")),
           f"{overlay}: shares a namespace of the machine")
    expect(all(volume.keys() - {"name"} <= {"secret", "configMap", "emptyDir", "projected"}
               for volume in pod["volumes"]), f"{overlay}: a volume of the machine")
    for container in pod["containers"]:
        context = container["securityContext"]
        expect(context["allowPrivilegeEscalation"] is False, f"{overlay}: may gain privileges")
        expect(context["capabilities"] == {"drop": ["ALL"]}, f"{overlay}: has capabilities")
        expect(context["readOnlyRootFilesystem"], f"{overlay}: may write to its root")
        expect(not any("hostPort" in port for port in container["ports"]),
               f"{overlay}: takes a port of the machine")


def helm_template(values, namespace="ticketing", chart=OVERLAYS / "chart"):
    command = ["helm", "template", "ticketing", str(chart), f"--namespace={namespace}",
               "--kube-version=1.30.0", "--values=-"]
    return subprocess.run(command, input=yaml.dump(values), capture_output=True, text=True)


def render_chart(values, **where):
    ended = helm_template(values, **where)
    if ended.returncode != 0:
        sys.exit(ended.stderr)
    return list(yaml.safe_load_all(ended.stdout))


def check_chart(versions, settings):
    base = render("base")
    namespace = one(base, "Namespace")
    expect(sorted(map(yaml.dump, [namespace, *render_chart({})])) == sorted(map(yaml.dump, base)),
           "chart: its objects are not those of the base")

    objects = render_chart({
        "image": "mine:1",
        "secretName": "mine",
        "tlsSecretName": "ticketing-tls",
        "peerTlsSecretName": "ticketing-peer-tls",
        "settings": {"CLUSTER_BOOTSTRAP": "never", "SNAPSHOT_ENTRIES": 1_000_000},
        "resources": {"limits": {"memory": "1Gi"}},
        "identitiesSecretName": "people",
        "minReadySeconds": 0,
        "podLabels": {"team": "shop"},
        "podAnnotations": {"mesh": "skip"},
        "pod": {"nodeSelector": {"disk": "fast"}},
        "volumeClaim": {"storageClassName": "fast"},
    })
    check_schemas("chart", objects, versions)
    certificates = [o for o in render("overlays/tls") if o["kind"] == "Certificate"]
    check_references("chart", objects + certificates, settings)
    check_restricted("chart", [*objects, namespace])
    text = yaml.dump(one(objects, "StatefulSet"))
    for line in ("image: mine:1", "secretName: mine", "name: TLS_KEY", "value: never", "value: '1000000'",
                 "memory: 1Gi", "disk: fast", "storageClassName: fast", "name: CLUSTER_BOOTSTRAP",
                 "value: require", "secretName: people", "name: IDENTITIES_FILE", "minReadySeconds: 0",
                 "team: shop", "mesh: skip"):
        expect(text.count(line + "\n") == 1, f"chart: `{line}` is not there once")
    expect("AUTH_TOKEN_FILE" not in text, "chart: a server refuses an auth token beside identities")
    for values, cause in (({"certManager": True, "tlsSecretName": "mine"}, "unset tlsSecretName"),
                          ({"podLabels": {"app.kubernetes.io/name": "mine"}}, "selects the pods"),
                          ({"monitoring": {"token": {"name": "mine"}}}, "key")):
        ended = helm_template(values)
        expect(ended.returncode != 0 and cause in ended.stderr, f"chart: {values} gives {ended.stderr}")
    meshed = yaml.dump(render_chart({"settings": {"HTTP_BIND": "0.0.0.0:8225", "ALLOW_PLAIN_HTTP": True}}))
    expect("value: 0.0.0.0:8225" in meshed and "ALLOW_PLAIN_HTTP" in meshed, "chart: a mesh cannot have the HTTP API")
    expect("0.0.0.0:8225" not in yaml.dump(render_chart({"certManager": True, "settings": {"HTTP_BIND": "off"}})),
           "chart: the HTTP API cannot be turned off")
    for replicas in (1, 7):
        sized = render_chart({"certManager": True, "replicas": replicas}, namespace="locks")
        check_references(f"chart with {replicas} pods", sized, settings)
    print(f"the chart renders {len(objects)} objects")


def comparable(objects):
    """Leaves out the namespace, and the order of the lists that kustomize merges by name."""
    pod = one(objects, "StatefulSet")["spec"]["template"]["spec"]
    for named in (pod["volumes"], pod["containers"][0]["env"], pod["containers"][0]["volumeMounts"]):
        named.sort(key=lambda entry: entry["name"])
    return {yaml.dump(item) for item in objects if item["kind"] != "Namespace"}


def check_packaged_chart():
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["helm", "package", OVERLAYS / "chart", "--destination", folder],
                       check=True, capture_output=True)
        (archive,) = pathlib.Path(folder).iterdir()
        script = subprocess.check_output(["tar", "-xOf", archive, "ticketing/update.sh"])
        values = {"certManager": True, "monitoring": {"enabled": True}, "replicas": 5}
        objects = render_chart(values, namespace="locks", chart=archive)
    expect(script == (OVERLAYS / "update.sh").read_bytes(), "chart: it has another update.sh")
    differing = comparable(objects) ^ comparable(render_the_pages_overlay("tls", "monitoring", "five-nodes", patches=[]))
    expect(not differing, f"chart: these objects differ from kustomize's: {differing}")


def check_without_links() -> None:
    """Flux leaves out the symbolic links of a Git repository. Kustomize needs none, and the chart explains its failure."""
    with tempfile.TemporaryDirectory() as folder:
        for name in ("kubernetes", "monitoring"):
            shutil.copytree(OVERLAYS.with_name(name), pathlib.Path(folder, name),
                            ignore=lambda parent, names: [n for n in names if pathlib.Path(parent, n).is_symlink()])
        copy = pathlib.Path(folder, "kubernetes")
        for overlay in RENDERED:
            expect(render(copy / overlay) == render(overlay), f"{overlay}: it needs a symbolic link")
        ended = helm_template({"certManager": True, "monitoring": {"enabled": True}}, chart=copy / "chart")
    expect(ended.returncode != 0 and "Flux" in ended.stderr, f"chart: without its links it gives {ended.stderr}")


def check_own_certificate_names() -> None:
    """An overlay's own list need not have the pods' services, and its further names stay as they are."""
    names = ["*.ticketing-peers.locks.svc", "ticketing.locks.svc", "ticketing-0.example.net"]
    patch = yaml.dump([{"op": "replace", "path": "/spec/dnsNames", "value": names}])
    objects = render_the_pages_overlay("tls", patches=[{"target": {"kind": "Certificate", "name": "ticketing"}, "patch": patch}])
    expect(one(objects, "Certificate")["spec"]["dnsNames"] == names, "an overlay's own certificate names are changed")


def check_charts_monitoring():
    values = {"enabled": True, "namespace": "metrics", "labels": {"release": "mine"}}
    objects = render_chart({"monitoring": values})
    for kind in ("PodMonitor", "PrometheusRule"):
        expect(one(objects, kind)["metadata"]["labels"] == values["labels"], f"chart: the {kind} has other labels")
    objects = render_chart({"monitoring": values | {"operator": False}})
    expect(not any(item["apiVersion"] in FOREIGN for item in objects), "chart: it still needs the operator")
    prometheus = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "metrics"}}}
    expect(one(objects, "NetworkPolicy", "ticketing-metrics")["spec"]["ingress"] ==
           [{"from": [prometheus], "ports": [{"port": "admin", "protocol": "TCP"}]}],
           "chart: the network policy shuts Prometheus out")


def check_recipes(versions):
    page = (OVERLAYS.parents[1] / "docs/guide/RECIPES.md").read_text() + (OVERLAYS / "README.md").read_text()
    manifests = re.findall(r"```yaml\n(?:# \S+\n)?(apiVersion.*?)```", page, re.DOTALL)
    expect(manifests, "recipes: there is no manifest")
    check_schemas("recipes", map(yaml.safe_load, manifests), versions)


def main():
    help_text = subprocess.run([sys.argv[1], "serve", "--help"], check=True, capture_output=True,
                               text=True).stdout
    settings = set(re.findall(r"\[env\s+([A-Z_]+)", help_text))
    versions = sorted(kubernetes_validate.utils.all_versions(),
                      key=lambda version: [int(part) for part in version.split("-")[0].split(".")])
    versions = list(dict.fromkeys(versions))[-VERSIONS:]
    checked = 0
    renderings = {overlay: render(overlay) for overlay in RENDERED}
    renderings["no component"] = render_the_pages_overlay()
    renderings["all components"] = render_the_pages_overlay("tls", "monitoring", "five-nodes", "share-machines")
    renderings["no namespace"] = render_the_pages_overlay("tls", "five-nodes", namespace="", transformers=[])
    for overlay, objects in renderings.items():
        checked += len(objects)
        check_schemas(overlay, objects, versions)
        check_references(overlay, objects, settings)
        check_restricted(overlay, objects)
    check_own_certificate_names()
    check_recipes(versions)
    if shutil.which("helm"):
        check_chart(versions, settings)
        check_packaged_chart()
        check_without_links()
        check_charts_monitoring()
    else:
        print("not run: the check of the chart needs helm")
    for failure in failures:
        print(failure)
    if failures:
        sys.exit(1)
    print(f"{checked} objects in {len(renderings)} renderings, "
          f"valid in strict mode for Kubernetes {', '.join(versions)}")


main()
