"""Builds the examples of Java, Node.js and Rust, each with the library of its own tree."""

import atexit
import functools
import json
import shutil
import subprocess
import tempfile
from pathlib import Path

from harness import require, said
from schedulers import NODE_CRON, SPRING
from servers import TARGET
from service_examples import TREE

# Seconds. The first build of a Rust example compiles its dependencies.
CARGO_TIMEOUT = 1200


def lasting_folder() -> Path:
    folder = Path(tempfile.mkdtemp())
    atexit.register(shutil.rmtree, folder)
    return folder


def javac(classpath: str, folder: Path, *sources: Path) -> None:
    said("javac", "-J-XX:TieredStopAtLevel=1", "-cp", classpath, "-d", folder, *sources)


@functools.cache
def java_library() -> Path:
    folder = lasting_folder()
    javac(str(folder), folder, *(TREE / "clients/java/src/main/java/ticketing").glob("*.java"))
    return folder


def build_java(code: str, folder: Path) -> list[str]:
    require("Java or Spring", shutil.which("javac") and all(map(Path.exists, SPRING)))
    (folder / "Example.java").write_text(code)
    classpath = ":".join(map(str, [folder, java_library(), *SPRING]))
    javac(classpath, folder, folder / "Example.java")
    return ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", classpath, "Example"]


@functools.cache
def node_modules() -> Path:
    folder, source = lasting_folder(), TREE / "clients/typescript"
    package = folder / "node_modules/ticketing-client"
    settings = {
        "extends": str(source / "tsconfig.json"),
        "include": [str(source / "src"), str(source / "types")],
        "compilerOptions": {"outDir": str(package / "dist"), "declaration": False, "skipLibCheck": True},
    }
    (folder / "tsconfig.json").write_text(json.dumps(settings))
    said("tsc", "--project", folder)
    shutil.copy(source / "package.json", package)
    shutil.copytree(NODE_CRON, folder / "node_modules/node-cron")
    return package.parent


def build_node(code: str, folder: Path) -> list[str]:
    require("Node.js or TypeScript", shutil.which("node") and shutil.which("tsc"))
    (folder / "node_modules").symlink_to(node_modules())
    (folder / "example.mjs").write_text(code)
    return ["node", str(folder / "example.mjs")]


def build_rust(code: str, folder: Path) -> list[str]:
    """Shares its dependencies with the check of the installed library."""
    require("Rust", shutil.which("cargo"))
    (folder / "example.rs").write_text(code)
    (folder / "Cargo.toml").write_text(f"""
        package = {{ name = "service", edition = "2024" }}
        bin = [{{ name = "service", path = "example.rs" }}]
        profile.dev.debug = false
        dependencies.ticketing-client.path = "{TREE / "clients/rust"}"
        dependencies.tokio = {{ version = "1", features = ["macros", "rt", "signal"] }}
    """)
    for name in ("Cargo.lock", "rust-toolchain.toml"):
        shutil.copy(TREE / name, folder)
    target = TARGET / "clients/rust"
    subprocess.run(["cargo", "build", "--quiet", "--target-dir", target], cwd=folder, check=True, timeout=CARGO_TIMEOUT)
    return [shutil.copy(target / "debug/service", folder)]
