"""One HTTPS server in place of the forge and the registries for Python, npm, Rust and Java.

It checks an upload's token, and stores it in a folder from which the language's own tool can install it.
"""

import base64
import email
import hashlib
import io
import json
import re
import subprocess
import tarfile
import zipfile
from collections.abc import Callable
from http.server import SimpleHTTPRequestHandler
from pathlib import Path
from urllib.parse import parse_qs, urlsplit
from xml.etree import ElementTree

from tree import URL

PACKAGES = "https://packages.example.com"
REPOSITORY = urlsplit(URL).path
RELEASES = f"/api/v3/repos{REPOSITORY}/releases"

# What Maven Central demands of a POM.
POM_FIELDS = ["name", "description", "url", "licenses/license/name", "licenses/license/url"]
POM_FIELDS += ["developers/developer/name", "scm/connection", "scm/developerConnection", "scm/url"]


class StandIns(SimpleHTTPRequestHandler):
    """Serves its directory. The repository `remote.git` and the keyring `gnupg` are in there too."""

    def log_message(self, *_: object) -> None:
        pass

    def store(self, path: str, content: bytes) -> Path:
        file = Path(self.directory, path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
        return file

    def reply(self, code: int, content: object) -> None:
        is_text = isinstance(content, str)
        body = (content if is_text else json.dumps(content)).encode()
        self.send_response(code)
        self.send_header("Content-Type", "text/plain" if is_text else "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def form(self, body: bytes) -> dict[str, tuple[str | None, bytes]]:
        """Returns the file name and the content of each field."""
        message = email.message_from_bytes(f"Content-Type: {self.headers['Content-Type']}\r\n\r\n".encode() + body)
        return {
            part.get_param("name", header="Content-Disposition"): (part.get_filename(), part.get_payload(decode=True))
            for part in message.get_payload()
        }

    def parameter(self, name: str) -> str:
        return parse_qs(urlsplit(self.path).query)[name][0]

    def do_GET(self) -> None:
        if self.path.endswith("?go-get=1"):
            self.reply(200, f'<meta name="go-import" content="{URL.removeprefix("https://")} git {URL}.git">')
        elif self.path.startswith("/npm/") and (file := Path(self.directory, f"{self.path[1:]}.json")).exists():
            self.reply(200, json.loads(file.read_text()))
        else:
            super().do_GET()

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        pypi = f"Basic {base64.b64encode(b'__token__:pypi-token').decode()}"
        routes: dict[str, tuple[str, Callable[[bytes], object]]] = {
            "/api/graphql": ("token forge-token", self.find_tag),
            RELEASES: ("token forge-token", self.release),
            f"{RELEASES}/1": ("token forge-token", self.release),
            f"{RELEASES}/1/assets": ("token forge-token", self.attach),
            "/pypi/": (pypi, self.python_package),
            "/npm/ticketing-client": ("Bearer npm-token", self.npm_package),
            "/cargo/api/v1/crates/new": ("cargo-token", self.crate),
            "/api/v1/publisher/upload": ("Bearer maven-token", self.maven_bundle),
            "/api/v1/publisher/status": ("Bearer maven-token", self.maven_status),
        }
        authorization, handle = routes[urlsplit(self.path).path]
        if self.headers["Authorization"] == authorization:
            self.reply(200, handle(body))
        else:
            self.reply(401, {"error": "wrong token"})

    do_PUT = do_PATCH = do_POST

    def find_tag(self, body: bytes) -> object:
        tag = json.loads(body)["variables"]["tagName"]
        commit = subprocess.check_output(["git", f"--git-dir={self.directory}/remote.git", "rev-parse", tag], text=True)
        return {"data": {"repository": {"ref": {"id": commit}}}}

    def release(self, body: bytes) -> object:
        """A release begins as a draft, whose files cannot be downloaded yet."""
        request, draft = json.loads(body), Path(self.directory, "draft")
        if request["draft"]:
            self.store("draft-tag", request["tag_name"].encode())
        else:
            downloads = Path(self.directory, REPOSITORY[1:], "releases/download")
            downloads.mkdir(parents=True)
            draft.rename(downloads / Path(self.directory, "draft-tag").read_text())
        api = f"https://example.com{RELEASES}/1"
        return {"id": 1, "url": api, "upload_url": f"{api}/assets{{?name,label}}", "html_url": f"{URL}/releases"}

    def attach(self, body: bytes) -> object:
        self.store(f"draft/{self.parameter('name')}", body)
        return {}

    def python_package(self, body: bytes) -> object:
        form = self.form(body)
        name, content = form["content"]
        self.store(f"simple/{form['name'][1].decode()}/{name}", content)
        return "OK"

    def npm_package(self, body: bytes) -> object:
        package = json.loads(body)
        [attachment], [version] = package.pop("_attachments").values(), package["versions"].values()
        self.store("npm/package.tgz", base64.b64decode(attachment["data"]))
        version["dist"]["tarball"] = f"{PACKAGES}/npm/package.tgz"
        self.store(f"npm/{package['name']}.json", json.dumps(package).encode())
        return {}

    def crate(self, body: bytes) -> object:
        """Unpacks it beside the vendored crates, and lists it in the index, for which `cargo publish` waits."""
        end = 4 + int.from_bytes(body[:4], "little")
        metadata, archive = json.loads(body[4:end]), body[end + 4 :]
        name, version, checksum = metadata["name"], metadata["vers"], hashlib.sha256(archive).hexdigest()
        assert all(metadata[field] for field in ("description", "license", "readme", "repository")), metadata
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            for file in files:
                self.store(f"crates/{file.name}", files.extractfile(file).read())
        self.store(
            f"crates/{name}-{version}/.cargo-checksum.json", json.dumps({"files": {}, "package": checksum}).encode()
        )
        entry = {"name": name, "vers": version, "deps": [], "cksum": checksum, "features": {}}
        self.store(f"cargo/{name[:2]}/{name[2:4]}/{name}", json.dumps(entry).encode())
        return {}

    def maven_bundle(self, body: bytes) -> object:
        assert self.parameter("publishingType") == "AUTOMATIC"
        staged = Path(self.directory, "maven-staged")
        zipfile.ZipFile(io.BytesIO(self.form(body)["bundle"][1])).extractall(staged)
        errors = self.maven_errors(staged)
        self.store(
            "maven-status",
            json.dumps({"deploymentState": "FAILED" if errors else "PUBLISHED", "errors": errors}).encode(),
        )
        if not errors:
            staged.rename(Path(self.directory, "maven"))
        return "deployment-1"

    def maven_errors(self, staged: Path) -> list[str]:
        [pom] = staged.rglob("*.pom")
        project = ElementTree.fromstring(re.sub(' xmlns="[^"]*"', "", pom.read_text()))
        group, artifact, version = map(project.findtext, ("groupId", "artifactId", "version"))
        errors = [f"the POM lacks {field}" for field in POM_FIELDS if not project.findtext(field)]
        for end in (".pom", ".jar", "-sources.jar", "-javadoc.jar"):
            file = staged.joinpath(*group.split("."), artifact, version, f"{artifact}-{version}{end}")
            for algorithm in ("md5", "sha1"):
                if Path(f"{file}.{algorithm}").read_text() != hashlib.new(algorithm, file.read_bytes()).hexdigest():
                    errors.append(f"{file.name} has a wrong {algorithm}")
            verify = ["gpg", f"--homedir={self.directory}/gnupg", "--verify", f"{file}.asc", file]
            if subprocess.run(verify, capture_output=True, check=False).returncode != 0:
                errors.append(f"{file.name} has no signature of a known key")
        return errors

    def maven_status(self, _body: bytes) -> object:
        assert self.parameter("id") == "deployment-1"
        return json.loads(Path(self.directory, "maven-status").read_text())
