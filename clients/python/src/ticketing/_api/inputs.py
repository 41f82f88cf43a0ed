"""Reads files and variables by the rules of the command line, see docs/reference/INPUT.md. No I/O.

Handles: a token that is not what its file shows, because of a comment, a byte order mark, UTF-16, quotes or a trailing
space. The command line accepts all of these, so an operator's check would not reveal them.
"""

from __future__ import annotations

import codecs
import contextlib
import re

#: The shortest line with a leading ``#`` that looks generated, in bytes.
GENERATED_BYTES_MIN = 16

#: Whitespace, control characters, and the invisible ones that come with pasted text.
_BLANKS = "".join(map(chr, [*range(0x21), *range(0x7F, 0xA1), *range(0x2000, 0x2010)]))
_BLANKS += "\u1680\u2028\u2029\u202f\u205f\u2060\u3000\ufeff"

#: Word processors make the last two pairs.
_QUOTES = ('""', "''", "\u201c\u201d", "\u2018\u2019")

#: Hex or base64 of this length behind a ``#`` is a token that was commented out.
_COMMENTED_OUT = re.compile(r"#[A-Za-z0-9+/=_-]{32,}")

_SWITCHES = dict.fromkeys(("true", "yes", "on", "1"), True) | dict.fromkeys(("false", "no", "off", "0"), False)


def switch(value: str) -> bool | None:
    """Returns None unless the value is one of the keywords."""
    return _SWITCHES.get(_clean(value).lower())


def entries(value: str) -> list[str]:
    """Splits a list of addresses. No entry is empty."""
    words = re.split(f"[,;{re.escape(_BLANKS)}]", value)
    return list(filter(None, (word.strip("".join(_QUOTES)) for word in words)))


def token(value: bytes) -> bytes:
    """Returns the token in a variable or a line. Bytes that are no text stay as they are, and so does a value that
    would become empty, which means no authentication."""
    try:
        return _clean(value.decode()).encode() or value
    except UnicodeDecodeError:
        return value


def first_token(content: bytes) -> bytes:
    """Returns the first token of a file, or raises :class:`ValueError`."""
    text = decode(content)
    if text is not None:
        lines = text.encode().split(b"\n")
    elif content.count(0) > len(content) // 4:
        raise ValueError("the file is UTF-32 or broken UTF-16: save it as UTF-8")
    else:
        # Random bytes, or text with a comment in an old encoding.
        lines = [line.removesuffix(b"\r") for line in content.split(b"\n")]
    candidates = [line for line in lines if not _is_comment(_visible(line))]
    if not candidates:
        raise ValueError("the file has no token: comments do not count, so put a token that begins with # in quotes")
    # Unlike the server, this falls back on a word such as `#Secret`, because released clients accept it.
    first = next((line for line in candidates if not _is_probably_comment(_visible(line))), candidates[0])
    # They would hide the `#` of a comment.
    if text is not None and b"\x1b[" in first:
        raise ValueError("the file has terminal colour codes: remove them")
    return token(first)


def decode(content: bytes) -> str | None:
    """Returns UTF-8 or UTF-16 text without a byte order mark, and with Unix line endings. None if it is neither."""
    # The mark of UTF-32 begins like that of UTF-16.
    if content.startswith(codecs.BOM_UTF32_LE):
        return None
    for encoding in ("utf-16-le", "utf-16-be", "utf-8"):
        with contextlib.suppress(UnicodeDecodeError):
            text = content.decode(encoding)
            # Almost any bytes are valid UTF-16, so that needs a mark, or ASCII with a zero beside each character.
            if encoding == "utf-8" or text.startswith("\ufeff") or (text.isascii() and "\0" not in text):
                return re.sub(r"\r\r\n|\r\n?", "\n", text.lstrip("\ufeff"))
    return None


def _clean(text: str) -> str:
    """Removes blanks, and one pair of quotes, from both ends."""
    text = text.strip(_BLANKS)
    return text[1:-1].strip(_BLANKS) if len(text) >= 2 and text[0] + text[-1] in _QUOTES else text


def _visible(line: bytes) -> str | None:
    """Returns a line as an editor shows it, or None if it is binary."""
    try:
        return line.decode().strip(_BLANKS)
    except UnicodeDecodeError:
        return None if re.search(rb"[\x00-\x08\x0a-\x1f\x7f]", line) else line.decode("latin-1").strip(_BLANKS)


def _is_comment(line: str | None) -> bool:
    if line is None:
        return False
    # The second is the fence of a pasted code block.
    if not _clean(line) or line == "```":
        return True
    return line.startswith(("#", ";", "//")) and (any(map(str.isspace, line)) or not any(map(str.isalnum, line)))


def _is_probably_comment(line: str | None) -> bool:
    """Tells ``#TODO`` or ``#rotated-2031-12-01`` from a generated token that begins with ``#``."""
    if line is None or not line.startswith("#"):
        return False
    is_words = all(map(_is_word, re.split(r"[-#!_.,:/=]", line)))
    return is_words or len(line.encode()) < GENERATED_BYTES_MIN or bool(_COMMENTED_OUT.fullmatch(line))


def _is_word(word: str) -> bool:
    is_capitalised = word[:1].isalpha() and all(map(str.islower, word[1:]))
    is_word = is_capitalised or all(map(str.isupper, word)) or word.isnumeric()
    return is_word and len(word.encode()) < GENERATED_BYTES_MIN
