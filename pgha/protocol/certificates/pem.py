"""PEM files as editors, vaults and Windows leave them (RFC 7468)."""

from __future__ import annotations

import codecs
import re
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass, field

_BEGIN = "-----BEGIN "
_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----((?:(?!-----).)*)-----END \1-----", re.DOTALL)
# A block that OpenSSL reads as it stands.
_CLEAN = re.compile(r"^-----BEGIN .+-----\n(?:[A-Za-z0-9+/=]+\n)+-----END .+-----\n", re.MULTILINE)
# JSON and YAML write a line's end so.
_ESCAPED = re.compile(r"\\[rn]")
_COLUMNS = 64


@dataclass(frozen=True)
class Block:
    """label: what follows BEGIN. body: without any white space."""

    label: str
    body: str = field(repr=False)

    @property
    def is_certificate(self) -> bool:
        return self.label in ("CERTIFICATE", "X509 CERTIFICATE")

    @property
    def is_key(self) -> bool:
        return self.label.endswith("PRIVATE KEY")

    @property
    def is_encrypted(self) -> bool:
        """By PKCS #8's label, or by OpenSSL's older header."""
        return self.label.startswith("ENCRYPTED") or self.body.startswith("Proc-Type:")

    @property
    def text(self) -> str:
        lines = "\n".join(textwrap.wrap(self.body, _COLUMNS))
        return f"-----BEGIN {self.label}-----\n{lines}\n-----END {self.label}-----\n"


def decoded(content: bytes) -> str:
    """Return a file's text, without a byte order mark, and with Unix' line ends."""
    wide = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    # Blocks are ASCII: only a comment can be in another encoding.
    text = content.decode("utf-16" if wide else "utf-8-sig", errors="replace")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def blocks(text: str) -> tuple[Block, ...]:
    """Return a text's blocks, however their lines are broken or indented.

    Raises ValueError, with half a sentence, if there is none or one is cut off.
    """
    found = _BLOCK.findall(text)
    if len(found) != text.count(_BEGIN):
        raise ValueError("it is truncated: a BEGIN line has no END line")
    if not found:
        raise ValueError("it is not a PEM file (convert DER or PKCS #12 with openssl)")
    return tuple(Block(label, "".join(_ESCAPED.sub("", body).split())) for label, body in found)


def written(text: str, wanted: Sequence[Block]) -> str:
    """Return a file with just these certificates or keys, in this order, that another can follow.

    That is `text` itself, comments and all, if it is such a file: nodes that have it already
    then need no change.
    """
    found = blocks(text)
    same = [block for block in found if block.is_certificate or block.is_key] == [*wanted]
    if same and text.endswith("\n") and len(_CLEAN.findall(text)) == len(found):
        return text
    return "".join(block.text for block in wanted)
