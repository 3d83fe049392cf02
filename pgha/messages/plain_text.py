"""Decodes text from editors and terminals, detects stray characters, and prints text safely."""

from __future__ import annotations

import codecs
import re
from textwrap import TextWrapper

# A command within a message: text in backticks, or from a program's name or an SQL keyword to the
# end of the sentence.
_PROGRAMS = "inv|fab|pgha|docker|systemctl|ssh|ssh-keygen|sudo|apt-get|psql|chmod|chown|ufw|newgrp"
_SQL = "ALTER|CREATE|DROP|GRANT|REVOKE|SELECT|UPDATE|REINDEX|VACUUM|COMMIT|ROLLBACK"
_COMMAND = re.compile(rf"`[^`]*`|\b(?:{_PROGRAMS}|{_SQL}) .*?(?=\. |$)")
_BYTE_ORDER_MARKS = {
    codecs.BOM_UTF8: "utf-8-sig",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
# The codecs that encode the text after a byte-order mark, without adding another one.
_WITHOUT_MARK = {codecs.BOM_UTF16_LE: "utf-16-le", codecs.BOM_UTF16_BE: "utf-16-be"}


class InvalidText(ValueError):
    """The bytes are not valid text.

    found: what they seem to be instead; the exception's message.
    at: the number of lines before the invalid byte.
    """

    def __init__(self, found: str, at: int = 0) -> None:
        super().__init__(found)
        self.at = at


def decode_text(data: bytes) -> str:
    """Decode UTF-8, or UTF-16 with a byte-order mark, and drop the mark.

    Raises InvalidText.
    """
    codec = next(
        (codec for mark, codec in _BYTE_ORDER_MARKS.items() if data.startswith(mark)), "utf-8"
    )
    if codec == "utf-8" and _is_utf_16(data):
        raise InvalidText("UTF-16 without a byte-order mark")
    try:
        return data.decode(codec)
    except UnicodeDecodeError as error:
        found = "in another encoding, such as Latin-1" if codec == "utf-8" else "truncated"
        raise InvalidText(found, data.count(b"\n", 0, error.start)) from None


def encode_like(data: bytes, text: str) -> bytes:
    """Encode `text` with the same encoding and byte-order mark as `data`."""
    mark = next((mark for mark in _BYTE_ORDER_MARKS if data.startswith(mark)), b"")
    return mark + text.encode(_WITHOUT_MARK.get(mark, "utf-8"))


def describe_stray_characters(text: str) -> str:
    """Describe a likely typing mistake in a value, as the end of a sentence; "" if none."""
    if text != text.strip():
        where = "begins" if text[0].isspace() else "ends"
        return f"{where} with whitespace, which counts as part of it (Windows `echo` adds a space)"
    if re.search(r"[\x00-\x08\x0b-\x1f\x7f]", text):
        return "contains a control character (an arrow key, perhaps), which counts as part of it"
    if re.match("[“”„‟‘’‚‛«»]", text):
        return "begins with a typographic quote, which counts as part of it"
    return ""


# Control characters except tab and line feed, the C1 controls of ISO 8859, and the characters that
# change the writing direction.
_CONTROL_CHARACTERS = re.compile(
    r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]"
)


def visible(text: str) -> str:
    """Replace control characters with visible symbols: an escape becomes "␛".

    The names of roles, hosts and files are untrusted. Printed raw, they could clear the screen or
    reorder words.
    """

    def picture(found: re.Match[str]) -> str:
        number = ord(found[0])
        return chr(0x2400 + number) if number < 32 else "\u2421" if number == 127 else "\ufffd"

    return _CONTROL_CHARACTERS.sub(picture, text)


def visible_json(document: str) -> str:
    """Escape all control characters in JSON text, so that it cannot control a terminal.

    Programs still parse the same values. (JSON itself requires escapes only up to U+001F: RFC 8259,
    section 7.)
    """
    return _CONTROL_CHARACTERS.sub(lambda found: f"\\u{ord(found[0]):04x}", document)


def _is_utf_16(data: bytes) -> bool:
    """Tell whether the bytes look like Latin text in UTF-16: zeros in alternate positions only."""
    one, other = sorted((data[::2].count(0), data[1::2].count(0)))
    return one == 0 and other * 4 > len(data)


def wrap_message(line: str, columns: int, indent: str = "") -> list[str]:
    """Wrap a line at spaces, but not inside a command or an address, which must stay copyable."""
    glued = _COMMAND.sub(lambda found: found[0].replace(" ", "\0"), line)
    how = TextWrapper(columns, "", indent, break_long_words=False, break_on_hyphens=False)
    return [part.replace("\0", " ") for part in how.wrap(glued)]
