"""Starts Kubernetes with one kubelet. The caller is in network, mount, UTS and PID namespaces of its own.

Not real: CoreDNS runs outside a pod, and network policies are not enforced.
"""

import ipaddress
import os
from pathlib import Path

import image
import name_server
from shell import attempt, create, get, run, spawn, until, write

NODE = "machine"
ADDRESS = "10.52.25.1"
PODS = "10.52.25.0/24"
SERVICES = "10.52.26.0/24"
CONTAINERD = "/run/containerd/containerd.sock"

# The kubelet insists on these values, which belong to the whole machine. It is shown files that have them already.
KERNEL_SETTINGS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
                   "kernel/keys/root_maxkeys": 1_000_000, "kernel/keys/root_maxbytes": 25_000_000}


def isolate() -> None:
    """Hides what Kubernetes writes to outside of the working directory, and makes the pods' network."""
    run("mount", "--make-rprivate", "/")
    run("mount", "--types=tmpfs", "run", "/run")
    for directory in ("/var/lib", "/var/log"):
        own = Path(directory[1:])
        own.mkdir(parents=True)
        run("mount", "--bind", own, directory)
    for name, value in KERNEL_SETTINGS.items():
        run("mount", "--bind", write(f"kernel/{Path(name).name}", f"{value}\n"), f"/proc/sys/{name}")
    run("mount", "--bind", write("hosts", f"127.0.0.1 localhost {NODE}\n"), "/etc/hosts")
    run("mount", "--make-rshared", "/")
    run("hostname", NODE)
    # Without an address of its own, the bridge takes that of a pod, and changes it when that pod is deleted.
    run("ip", "-batch", "-", stdin=f"""link set lo up
        link add pods address 02:00:00:52:25:01 type bridge
        address add {ADDRESS}/24 dev pods
        link set pods up
    """)


def start_containerd(server: Path, released: Path, plug_ins: Path) -> None:
    addresses = {"type": "host-local", "subnet": PODS, "gateway": ADDRESS, "routes": [{"dst": SERVICES}]}
    bridge = {"type": "bridge", "bridge": "pods", "isGateway": True, "hairpinMode": True, "ipam": addresses}
    network = write("network/pods.conflist", {"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]})
    spawn("containerd", config=write("containerd.toml", f"""version = 2
        disabled_plugins = ["io.containerd.internal.v1.opt"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{image.SANDBOX}"
        disable_apparmor = true
        restrict_oom_score_adj = true
        cni = {{bin_dir = "{plug_ins}", conf_dir = "{network.parent}"}}
    """))
    image.write_archive(server, released, Path("images.tar"))
    until("containerd answers", lambda: attempt("ctr", "version").returncode == 0)
    run("ctr", "--namespace=k8s.io", "images", "import", "images.tar")


def start_api_server(key: Path) -> Path:
    """Returns the configuration for its clients."""
    token = os.urandom(16).hex()
    config = write("kubeconfig", {
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": "https://127.0.0.1:6443", "insecure-skip-tls-verify": True}}],
        "users": [{"name": "test", "user": {"token": token}}],
    })
    config.chmod(0o600)
    os.environ["KUBECONFIG"] = str(config)
    spawn("etcd", data_dir="/run/etcd")
    spawn("kube-apiserver", etcd_servers="http://127.0.0.1:2379", bind_address="127.0.0.1", advertise_address=ADDRESS,
          endpoint_reconciler_type="none", service_cluster_ip_range=SERVICES, cert_dir="certificates", authorization_mode="RBAC",
          token_auth_file=write("tokens", f"{token},test,1,system:masters\n"), service_account_issuer=f"https://{NODE}",
          service_account_key_file=key, service_account_signing_key_file=key, kubelet_preferred_address_types="Hostname")
    until("the API server is ready", lambda: attempt("kubectl", "get", "--raw=/readyz").returncode == 0)
    return config


def start(server: Path, released: Path, tools: Path) -> None:
    """Starts everything in the working directory. It ends with the PID namespace."""
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    os.environ["HOME"] = os.getcwd()
    isolate()
    start_containerd(server, released, tools / "lib/cni")
    key = write("accounts.key", run("openssl", "genrsa", "2048"))
    config = start_api_server(key)
    alone = {"kubeconfig": config, "secure_port": 0, "leader_elect": "false"}
    # Without the lifecycle controller, nodes that have no kubelet stay schedulable.
    spawn("kube-controller-manager", controllers="*,-node-lifecycle-controller", service_account_private_key_file=key,
          root_ca_file="certificates/apiserver.crt", flex_volume_plugin_dir="/run/volume-plug-ins", **alone)
    # The scheduler can miss that a claim was just bound (kubernetes#73216). By default it retries after five minutes.
    spawn("kube-scheduler", pod_max_in_unschedulable_pods_duration="10s", **alone)
    name_server.start()
    # The zeros leave the machine's connection tracking alone.
    spawn("kube-proxy", kubeconfig=config, masquerade_all="true", oom_score_adj=0, conntrack_max_per_core=0,
          conntrack_tcp_timeout_established=0, conntrack_tcp_timeout_close_wait=0)
    spawn("kubelet", kubeconfig=config, node_ip=ADDRESS, config=write("kubelet.json", {
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
        "address": "127.0.0.1", "containerRuntimeEndpoint": f"unix://{CONTAINERD}",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "clusterDNS": [ADDRESS], "clusterDomain": name_server.DOMAIN, "resolvConf": str(write("resolv.conf", "")),
        "cgroupsPerQOS": False, "enforceNodeAllocatable": [], "failCgroupV1": False, "failSwapOn": False,
        "oomScoreAdj": 0, "makeIPTablesUtilChains": False, "volumePluginDir": "/run/volume-plug-ins",
        "evictionHard": {"memory.available": "1Mi"}, "imageGCHighThresholdPercent": 100,
    }))
    until("the node has registered", lambda: attempt("kubectl", "get", "node", NODE).returncode == 0)
    run("kubectl", "taint", "node", NODE, "node.kubernetes.io/not-ready-")


def place(pod: str, address: str) -> None:
    """Starts a pod that waits for a machine, under an address that is free."""
    # The plug-in hands out the next free address after this one.
    Path("/var/lib/cni/networks/pods/last_reserved_ip.0").write_text(str(ipaddress.ip_address(address) - 1))
    create("Binding", {"name": pod}, target={"kind": "Node", "name": NODE})
    until(f"{pod} has an address", lambda: get(f"pod/{pod}")["status"].get("podIP"))
    assert get(f"pod/{pod}")["status"]["podIP"] == address


def add_volume() -> None:
    """Offers an empty ext4 file system to the next claim."""
    name = f"volume-{os.urandom(4).hex()}"
    # In memory, so that a busy disk cannot stall all nodes at once.
    path = Path("/run") / name
    path.mkdir()
    run("mkfs.ext4", "-q", f"{path}.ext4", "256M")
    run("mount", "--options=loop", f"{path}.ext4", path)
    here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [NODE]}]}
    create("PersistentVolume", {"name": name}, spec={
        "capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": str(path)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}},
    })
