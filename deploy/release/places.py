"""Every place in the tree that depends on the public address.

A rule matches its place both before and after an address was set, so the address can be set again or changed.
In a page, the text between `<!-- release: NAME -->` and `<!-- /release -->` becomes that passage of passages.md.
"""

import json
import posixpath
import re
import sys
from collections.abc import Iterator
from dataclasses import asdict

from project import ADDRESS_FILE, ROOT, VERSION, Address, output, stored_address

# Registries show these pages without the rest of the repository.
LIBRARY_PAGES = [
    f"{folder}/README.md"
    for folder in ("clients/rust", "wire", "clients/go", "clients/java", "clients/python", "clients/typescript")
]

# Text that must be gone when the address is set. A match is a place that has no rule yet.
# Each pattern begins with plain text, which makes the search fast.
PLACEHOLDERS = [
    r"REGISTRY/ticketing",
    r"REPOSITORY-URL",
    r"HOST/(OWNER/)?REPOSITORY",
    r"ticketing@(example\.org|v[0-9])",
    r"ticketing:ticketing-client(?<!\.ticketing:ticketing-client)",
    r"<groupId>ticketing<",
    r"pip install [./]*clients/python",
    r'import "ticketing"',
    r'\n\t"ticketing"\n',
    r"no public address",
    r"to the maintainers privately",
    r"Nothing is published[^.\n]* yet",
    r"not (published|on PyPI|in (a|the)( \w+)? registry)[^.\n]* yet",
]

# These describe the placeholders or earlier releases, or keep Go's old module path through `replace`.
KEEP_PLACEHOLDERS = (
    "CHANGELOG.md",
    "benches/callers/go/",
    "clients/installed.py",
    "deploy/release/",
    "docs/internals/RELEASING.md",
    "tests/release/",
)

MARKED = re.compile(r"(?<=<!-- release: )(\w+) -->\n.*?(?=<!-- /release -->)", re.DOTALL)

Files = dict[str, str]


def read_tree() -> Files:
    """Returns the tracked text files."""
    paths = output("git", "grep", "-I", "--files-with-matches", "--null", "").split("\0")[:-1]
    return {path: (ROOT / path).read_bytes().decode(errors="surrogateescape") for path in paths}


def replace(files: Files, path: str, pattern: str, text: str) -> None:
    files[path], count = re.subn(pattern, text, files.get(path, ""), flags=re.MULTILINE)
    if count == 0:
        sys.exit(f"{path} has nothing that matches {pattern!r}: update deploy/release/places.py")


def set_metadata(files: Files, new: Address) -> None:
    for crate in ("clients/rust", "wire"):
        replace(files, f"{crate}/Cargo.toml", r"^(license\b.*\n)(repository = .*\n)?", rf'\1repository = "{new.url}"\n')

    python = f'maintainers = [{{ name = "{new.name}", email = "{new.email}" }}]\n'
    python += f'urls = {{ Source = "{new.url}", Changelog = "{new.url}/blob/HEAD/CHANGELOG.md" }}\n'
    replace(files, "clients/python/pyproject.toml", r"^(readme = .*\n)((maintainers|urls) = .*\n)*", rf"\1{python}")

    npm = f'  "author": "{new.maintainer}",\n'
    npm += f'  "repository": {{ "type": "git", "url": "git+{new.url}.git", "directory": "clients/typescript" }},\n'
    replace(
        files, "clients/typescript/package.json", r'^(  "license": .*\n)(  "(author|repository)": .*\n)*', rf"\1{npm}"
    )

    pom = "clients/java/pom.xml"
    replace(files, pom, r"^  <groupId>.*", f"  <groupId>{new.maven_group}</groupId>")
    project = f"""\
  <url>{new.url}</url>
  <developers>
    <developer>
      <name>{new.name}</name>
      <email>{new.email}</email>
    </developer>
  </developers>
  <scm>
    <connection>scm:git:{new.url}.git</connection>
    <developerConnection>scm:git:{new.url}.git</developerConnection>
    <url>{new.url}</url>
  </scm>
"""
    replace(files, pom, r"^(  </licenses>\n)(?s:  <url>.*?</scm>\n)?", rf"\1{project}")

    chart = f'home: {new.url}\nmaintainers: [{{name: "{new.name}", email: "{new.email}"}}]\n'
    replace(
        files, "deploy/kubernetes/chart/Chart.yaml", r"^(description: .*\n)((home|maintainers): .*\n)*", rf"\1{chart}"
    )

    debian = f'name="{new.name}" email="{new.email}" homepage="{new.url}"'
    replace(files, "deploy/debian/build.sh", r"^name=.* homepage=.*", debian)


def set_go_module(files: Files, old: Address | None, new: Address) -> None:
    module = re.escape(old.go_module if old else "ticketing")
    replace(files, "clients/go/go.mod", r"^module .*", f"module {new.go_module}")
    for path in files:
        if path.startswith("clients/go/") or (path.endswith(".go") and not path.startswith(KEEP_PLACEHOLDERS)):
            # The import names the package, because the path ends in `go`.
            text = re.sub(rf'(?m)^(\t|import )(ticketing )?"{module}"$', rf'\1ticketing "{new.go_module}"', files[path])
            files[path] = re.sub(rf"(?<=`go doc -all ){module}(?=`)", new.go_module, text)


def set_passages(files: Files, new: Address) -> None:
    values = {name: getattr(new, name) for name in ("url", "go_module", "maven_group", "image", "charts", "security")}
    values["version"] = VERSION
    filled = re.sub(r"\{\{(\w+)\}\}", lambda name: values[name[1]], files["deploy/release/passages.md"])
    passages = dict(re.findall(r"^## (\w+)\n\n(.*?\n)(?=\n## |\Z)", filled, re.MULTILINE | re.DOTALL))
    unused = set(passages)
    for path in files:
        if path.endswith(".md") and not path.startswith(KEEP_PLACEHOLDERS):
            names = set(MARKED.findall(files[path]))
            if unknown := names - passages.keys():
                sys.exit(f"{path} needs passages that deploy/release/passages.md lacks: {', '.join(sorted(unknown))}")
            unused -= names
            files[path] = MARKED.sub(lambda marked: f"{marked[1]} -->\n{passages[marked[1]]}", files[path])
    if unused:
        sys.exit(
            f"no page has the markers for these passages of deploy/release/passages.md: {', '.join(sorted(unused))}"
        )


def set_image(files: Files, old: Address | None, new: Address) -> None:
    image = re.escape(old.image if old else "REGISTRY/ticketing")
    for path in ("deploy/README.md", "deploy/kubernetes/README.md", "docs/guide/RECIPES.md"):
        replace(files, path, rf"(?<=[ =])(?:{image}|{re.escape(new.image)})(?=[:,])", new.image)


def use_the_download(files: Files) -> None:
    """Makes the README's examples call the installed binary. The test of the examples finds them by their first words."""
    replace(files, "README.md", r"^( *)(cargo (-q )?)?ticketing ", r"\1ticketing ")
    table, row = "tests/it/cli/examples.rs", r'("README.md",\n +)'
    replace(files, table, rf'{row}"(cargo )?ticketing lock demo"', r'\1"ticketing lock demo"')


def use_the_published_library(files: Files) -> None:
    """Makes the guide install Python's library from its registry. The line is in a block of code, which can have no markers."""
    replace(files, "docs/guide/SERVICES.md", r"(?<=pip install )([./]*clients/python|ticketing-client)\b", "ticketing-client")


def with_absolute_links(page: str, text: str, old: Address | None, new: Address) -> str:
    def absolute(link: re.Match[str]) -> str:
        return f"{new.url}/blob/HEAD/{posixpath.normpath(posixpath.join(posixpath.dirname(page), link[0]))}"

    if old:
        text = text.replace(f"]({old.url}/", f"]({new.url}/")
    # Every second piece is code, where `](` is no link.
    pieces = re.split(r"(?s)(```.*?```|`[^`\n]*`)", text)
    pieces[::2] = [re.sub(r"(?<=\]\()(?!\w+:)[^)#\s]+", absolute, prose) for prose in pieces[::2]]
    return "".join(pieces)


def placeholders(files: Files) -> Iterator[str]:
    for path, text in files.items():
        if not path.startswith(KEEP_PLACEHOLDERS):
            for found in (found for pattern in PLACEHOLDERS for found in re.finditer(pattern, text)):
                line = text.count("\n", 0, found.start() + 1) + 1
                yield f"{path}:{line}: {found[0].strip()}"


def changes(new: Address) -> Files:
    """Returns the files that this address changes, with their new text. Exits if a placeholder would remain."""
    old, before = stored_address(), read_tree()
    if old:
        # It is not tracked until the owner commits it.
        before[ADDRESS_FILE] = (ROOT / ADDRESS_FILE).read_text()
    files = before | {ADDRESS_FILE: json.dumps(asdict(new), indent=2, ensure_ascii=False) + "\n"}
    set_metadata(files, new)
    set_go_module(files, old, new)
    set_image(files, old, new)
    set_passages(files, new)
    use_the_download(files)
    use_the_published_library(files)
    for page in LIBRARY_PAGES:
        files[page] = with_absolute_links(page, files[page], old, new)
    if left := list(placeholders(files)):
        sys.exit("\n".join(["these places would keep a placeholder; add a rule to deploy/release/places.py:", *left]))
    return {path: text for path, text in files.items() if text != before.get(path)}
