"""Finds the code that people copy from the READMEs and the guide, and makes a reader's changes to it.

SOURCE_TREE selects the pages and the libraries of another checkout, such as that of the last release.
"""

import os
import re
from dataclasses import dataclass
from pathlib import Path

from harness import ROOT

TREE = Path(os.environ.get("SOURCE_TREE", ROOT)).resolve()

PAGES = ("README.md", "clients/README.md", "clients/*/README.md", "docs/guide/*.md")
PROGRAMS = ("docs/guide/*/*", "clients/*/examples/*")

# Commands, settings and output, which the tests of the recipes cover. Any other language is a program.
NOT_PROGRAMS = {"", "console", "ini", "sh", "sql", "text", "toml", "xml", "yaml"}

Changes = dict[str | re.Pattern[str], str]


def examples_in(file: str) -> list[str]:
    """Returns the programs in a page's blocks. A source file is one program."""
    text = (TREE / file).read_text()
    if not file.endswith(".md"):
        return [text]
    blocks = re.findall(r"(?ms)^ *```(\S*)\n(.*?)^ *```", text)
    return [code for language, code in blocks if language not in NOT_PROGRAMS]


def all_examples() -> list[tuple[str, str]]:
    """Returns the file and the code of every example."""
    paths = sorted(path for pattern in PAGES + PROGRAMS for path in TREE.glob(pattern) if path.is_file())
    files = [str(path.relative_to(TREE)) for path in paths if path.suffix[1:] not in NOT_PROGRAMS]
    return [(file, code) for file in files for code in examples_in(file)]


@dataclass(frozen=True)
class Example:
    """The only example in a file that has these words."""

    file: str
    words: str = ""

    def code(self) -> str:
        found = [code for code in examples_in(self.file) if self.words in code]
        assert len(found) == 1, f"{self.file} has {len(found)} examples with {self.words!r}"
        return found[0]

    def changed(self, changes: Changes) -> str:
        """Replaces each text or pattern, which must occur exactly once. Only a pattern's replacement has groups."""
        code = self.code()
        for old, new in changes.items():
            if isinstance(old, str):
                code, count = code.replace(old, new), code.count(old)
            else:
                code, count = old.subn(new, code)
            assert count == 1, f"the example in {self.file} has {old!r} {count} times"
        return code
