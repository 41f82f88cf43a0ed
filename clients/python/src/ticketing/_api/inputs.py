"""Parses token files and environment variables by the rules of the command line, see docs/reference/INPUT.md. No I/O.

A file that looks right may contain more than its token: a comment, a byte order mark, UTF-16, quotes or a trailing
space. The command line accepts all of these, so an operator who tests the file with it would notice nothing. The
library must therefore read the same token. ``settings.py`` is the only user of this module.
"""

from __future__ import annotations

import codecs
import re

#: Whitespace, control characters, and the invisible ones that come with pasted text.
_BLANKS = "".join(map(chr, [*range(0x21), *range(0x7F, 0xA1), *range(0x2000, 0x2010)]))
_BLANKS += "\u1680\u2028\u2029\u202f\u205f\u2060\u3000\ufeff"

#: Word processors make the last two pairs.
_QUOTES = ('""', "''", "\u201c\u201d", "\u2018\u2019")

#: Control characters in a file indicate UTF-16 without a byte order mark, UTF-32, colour codes or raw bytes.
_CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")

#: A line that may be a token, or else a comment or the fence of a code block.
_AMBIGUOUS = re.compile(r"^#|^```|[ \t]#")

_SWITCHES = dict.fromkeys(("true", "yes", "on", "1"), True) | dict.fromkeys(("false", "no", "off", "0"), False)


def switch(value: str) -> bool | None:
    """Parses a boolean, such as "yes" or "0". Returns None unless the value is one of the keywords."""
    return _SWITCHES.get(_clean(value).lower())


def entries(value: str) -> list[str]:
    """Splits a list of addresses. No entry is empty."""
    words = re.split(f"[,;{re.escape(_BLANKS)}]", value)
    return list(filter(None, (word.strip("".join(_QUOTES)) for word in words)))


def token(value: bytes) -> bytes:
    """Returns the token in a variable, without blanks and quotes. A value that is not UTF-8 stays as it is. So does one
    that would become empty, because an empty token means no authentication."""
    try:
        return _clean(value.decode()).encode() or value
    except UnicodeDecodeError:
        return value


def first_token(content: bytes) -> bytes:
    """Returns the first token of a file, or raises :class:`ValueError`. No message quotes the file."""
    text = decode(content)
    if text is None:
        raise ValueError("the file is neither UTF-8 nor UTF-16 with a byte order mark: save it as UTF-8")
    if _CONTROL.search(text):
        raise ValueError("the file has a control character: save it as UTF-8, without colour codes")
    tokens = []
    for number, line in enumerate((each.strip(_BLANKS) for each in text.split("\n")), 1):
        if _is_comment(line):
            continue
        if not _is_quoted(line) and _AMBIGUOUS.search(line):
            cure = "put a comment on its own line with a space after #, put a token in quotes, and remove any ``` fence"
            raise ValueError(f"line {number} may be a token or a comment: {cure}")
        tokens.append(_clean(line))
    if not any(tokens):
        raise ValueError("the file has no token")
    return next(filter(None, tokens)).encode()


def decode(content: bytes) -> str | None:
    """Returns the text with Unix line endings. None unless it is UTF-8, or UTF-16 with a byte order mark."""
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return re.sub(r"\r\r\n|\r\n?", "\n", content.decode("utf-16" if is_utf16 else "utf-8-sig"))
    except UnicodeDecodeError:
        return None


def _clean(text: str) -> str:
    """Removes blanks, and one pair of quotes, from both ends."""
    text = text.strip(_BLANKS)
    return text[1:-1].strip(_BLANKS) if _is_quoted(text) else text


def _is_quoted(text: str) -> bool:
    return len(text) >= 2 and text[0] + text[-1] in _QUOTES


def _is_comment(line: str) -> bool:
    """Returns whether a line is surely a comment. A token may begin with ``#``, ``;`` or ``//`` too, so the line must
    also contain a space, or have no letter or digit."""
    return line.startswith(("#", ";", "//")) and (any(map(str.isspace, line)) or not any(map(str.isalnum, line)))
