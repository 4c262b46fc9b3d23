"""Conversion of binData to and from strings for `$convert`: base64, hex, UTF-8 and UUID."""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Callable
from typing import Any, Final

from bson.binary import Binary

from psdb_base.documents.values import raw_bytes
from psdb_query.sizes import checked_text

FORMATS: Final = frozenset(("auto", "base64", "base64url", "hex", "utf8", "uuid"))

UUID_SUBTYPE: Final = 4
_UUID: Final = re.compile(
    r"[0-9a-fA-F]{8}-[0-9a-fA-F]{4}-[0-9a-fA-F]{4}-[0-9a-fA-F]{4}-[0-9a-fA-F]{12}\Z"
)
_BASE64: Final = re.compile(r"(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?\Z")
_NON_HEX_DIGIT: Final = re.compile(rb"[^0-9a-fA-F]")


class BinarySyntaxError(ValueError):
    """A failed conversion between a string and binData, with MongoDB's message."""


def subtype_of(value: Any) -> int:
    """Return the subtype of a binData value, which is 0 for plain `bytes`."""
    return value.subtype if type(value) is Binary else 0


def make_binary(data: bytes, subtype: int) -> Any:
    """Return a binData value, using plain `bytes` for subtype 0."""
    return Binary(data, subtype) if subtype else data


def read_binary(text: str, form: str, subtype: int) -> Any:
    """Decode a string to binData. Raises BinarySyntaxError if it is invalid."""
    if (form == "uuid") != (subtype == UUID_SUBTYPE):
        raise BinarySyntaxError("Only the 'uuid' format is allowed with the UUID subtype")
    if form == "auto":
        raise BinarySyntaxError("Invalid format 'auto'")
    return make_binary(_decode(text, form), subtype)


def _decode(text: str, form: str) -> bytes:
    data = text.encode("utf-8", "surrogatepass")
    if form == "base64":
        return _decode_base64(text, len(data) % 4 == 0)
    if form == "base64url":
        padded = text + "=" * (-len(data) % 4)
        standard = padded.translate({43: "!", 47: "!", 45: "+", 95: "/"})
        return _decode_base64(standard, len(data) % 4 != 1)
    if form == "hex":
        return _decode_hex(data)
    if form == "uuid":
        if _UUID.match(text) is None:
            raise BinarySyntaxError(f"Invalid UUID string: {text}")
        return bytes.fromhex(text.replace("-", ""))
    return data


def _decode_base64(text: str, has_valid_length: bool) -> bytes:
    if not has_valid_length:
        raise BinarySyntaxError("invalid base64")
    if _BASE64.match(text) is None:
        raise BinarySyntaxError("Invalid base64 character")
    return base64.b64decode(text)


def _decode_hex(data: bytes) -> bytes:
    if len(data) % 2:
        raise BinarySyntaxError("Hex blob with odd digit count")
    if invalid := _NON_HEX_DIGIT.search(data):
        raise BinarySyntaxError(f"The character \\x{invalid[0][0]:02x} failed to parse from hex.")
    return binascii.unhexlify(data)


def write_binary(value: Any, form: str) -> str:
    """Encode binData as a string. Raises BinarySyntaxError if the format does not fit."""
    data = raw_bytes(value)
    is_uuid = subtype_of(value) == UUID_SUBTYPE
    if form == "auto":
        form = "uuid" if is_uuid and len(data) == 16 else "base64"
    if form == "uuid":
        if not is_uuid or len(data) != 16:
            raise BinarySyntaxError("BinData does not represent a valid UUID")
        return _uuid_text(data)
    return checked_text(_WRITERS[form](data))


def _uuid_text(data: bytes) -> str:
    text = data.hex()
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


def _utf8_text(data: bytes) -> str:
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError:
        raise BinarySyntaxError("BinData does not represent a valid UTF-8 string") from None


_WRITERS: Final[dict[str, Callable[[bytes], str]]] = {
    "base64": lambda data: base64.b64encode(data).decode("ascii"),
    "base64url": lambda data: base64.urlsafe_b64encode(data).decode("ascii").rstrip("="),
    "hex": lambda data: data.hex().upper(),
    "utf8": _utf8_text,
}
