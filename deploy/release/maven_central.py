"""Signs the Java library, and uploads it through the API of Maven Central's portal."""

import hashlib
import json
import os
import shutil
import sys
import time
import urllib.error
import urllib.request
import uuid
import zipfile
from pathlib import Path

from project import MAVEN_FILES, VERSION, Address, run

# Seconds for one request, for the portal's validation, and between two polls.
REQUEST_TIMEOUT = 120
VALIDATION_TIMEOUT = 1800
POLL_INTERVAL = 5


def signed_bundle(address: Address, release: Path, work: Path) -> Path:
    """Returns an archive in the layout of a Maven repository, with a signature and two checksums for each file."""
    (work / "gnupg").mkdir(mode=0o700)
    gpg = ["gpg", "--batch", "--quiet", f"--homedir={work}/gnupg", "--pinentry-mode=loopback"]
    run(*gpg, "--import", stdin=os.environ["MAVEN_GPG_KEY"])
    folder = f"{address.maven_group.replace('.', '/')}/ticketing-client/{VERSION}"
    with zipfile.ZipFile(work / "bundle.zip", "w") as bundle:
        for name in MAVEN_FILES:
            file = Path(shutil.copy(release / name, work))
            run(
                *gpg,
                "--passphrase-fd=0",
                "--armor",
                "--detach-sign",
                file,
                stdin=os.environ.get("MAVEN_GPG_PASSPHRASE", ""),
            )
            bundle.write(file, f"{folder}/{name}")
            bundle.write(f"{file}.asc", f"{folder}/{name}.asc")
            for algorithm in ("md5", "sha1"):
                bundle.writestr(f"{folder}/{name}.{algorithm}", hashlib.new(algorithm, file.read_bytes()).hexdigest())
    return work / "bundle.zip"


def post(path: str, body: bytes = b"", content_type: str = "application/json") -> str:
    url = f"{os.environ['MAVEN_PORTAL_URL'].rstrip('/')}/api/v1/publisher/{path}"
    headers = {"Authorization": f"Bearer {os.environ['MAVEN_TOKEN'].strip()}", "Content-Type": content_type}
    try:
        with urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=REQUEST_TIMEOUT) as reply:
            return str(reply.read().decode())
    except urllib.error.HTTPError as error:
        sys.exit(f"{url} replied {error.code}: {error.read().decode(errors='replace')}")
    except OSError as error:
        sys.exit(f"{url}: {error}")


def publish(address: Address, release: Path, work: Path) -> None:
    if not os.environ["MAVEN_PORTAL_URL"].startswith("https://"):
        sys.exit("MAVEN_PORTAL_URL must begin with https://")
    boundary = uuid.uuid4().hex
    head = (
        f'--{boundary}\r\nContent-Disposition: form-data; name="bundle"; filename="ticketing-client-{VERSION}.zip"\r\n'
    )
    head += "Content-Type: application/octet-stream\r\n\r\n"
    form = head.encode() + signed_bundle(address, release, work).read_bytes() + f"\r\n--{boundary}--\r\n".encode()
    deployment = post("upload?publishingType=AUTOMATIC", form, f"multipart/form-data; boundary={boundary}").strip()
    print(f"uploaded as deployment {deployment}", flush=True)
    # The portal accepts any upload, and validates it afterwards.
    deadline = time.monotonic() + VALIDATION_TIMEOUT
    while time.monotonic() < deadline:
        status = json.loads(post(f"status?id={deployment}"))
        if status["deploymentState"] in ("PUBLISHING", "PUBLISHED"):
            return
        if status["deploymentState"] == "FAILED":
            sys.exit(f"Maven Central refused the library: {json.dumps(status.get('errors'), indent=2)}")
        time.sleep(POLL_INTERVAL)
    sys.exit(f"the portal has not validated the library within {VALIDATION_TIMEOUT} s; check the deployment there")
