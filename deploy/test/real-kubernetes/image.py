"""Builds an image without a registry: the server, a shell and `sleep`, with this machine's libraries."""

import hashlib
import io
import json
import re
import shutil
import tarfile
from pathlib import Path

from shell import run

SERVER = "docker.io/library/ticketing:local"
RELEASED = "docker.io/library/ticketing:released"
SANDBOX = "docker.io/library/sandbox:local"
DATA_DIR = "/var/lib/ticketing"

# The files of the image SERVER, in the scenario's folder.
SERVER_ROOT = Path("server-root")

# The settings of deploy/Dockerfile that a pod relies on.
SERVER_CONFIG = {"Entrypoint": ["/usr/local/bin/ticketing"], "Cmd": ["serve"], "User": "65532:65532",
                 "Env": ["PATH=/usr/local/bin:/bin", "SOCKET_BIND=0.0.0.0", f"DATA_DIR={DATA_DIR}"]}
SANDBOX_CONFIG = {"Entrypoint": ["/bin/sleep", "infinity"], "User": "65535:65535"}


def layer(server: Path, root: Path) -> bytes:
    programs = {"/usr/local/bin/ticketing": str(server), "/bin/sh": "/bin/sh", "/bin/sleep": "/bin/sleep"}
    libraries = {path: path for path in re.findall(r"(/\S+) \(0x", run("ldd", *programs.values()))}
    for inside, source in (programs | libraries).items():
        target = root / inside.lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, target)
    run("strip", root / "usr/local/bin/ticketing")
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        archive.add(root, ".")
    return packed.getvalue()


def write_archive(server: Path, released: Path, path: Path) -> None:
    """Writes all images in the format of `docker save`."""
    files = {"new.tar": layer(server, SERVER_ROOT), "old.tar": layer(released, path.with_suffix(".old"))}
    images = [(SERVER, SERVER_CONFIG, "new.tar"), (RELEASED, SERVER_CONFIG, "old.tar"), (SANDBOX, SANDBOX_CONFIG, "new.tar")]
    architecture = run("dpkg", "--print-architecture").strip()
    manifest = []
    for number, (name, config, file) in enumerate(images):
        rootfs = {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(files[file]).hexdigest()]}
        description = {"os": "linux", "architecture": architecture, "config": config, "rootfs": rootfs}
        files[f"{number}.json"] = json.dumps(description).encode()
        manifest.append({"RepoTags": [name], "Config": f"{number}.json", "Layers": [file]})
    files["manifest.json"] = json.dumps(manifest).encode()
    with tarfile.open(path, "w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
