"""The terms that stand for whole values. Those of one kind sort like the values."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary
from bson.objectid import ObjectId

ENCODERS: Final[dict[str, Callable[[Any], bytes]]] = {
    "boolean": lambda value: bytes([value]),
    "null": lambda _: b"",
    "objectId": lambda value: value.binary,
    "token": str.encode,
    "uuid": bytes,
}
DECODERS: Final[dict[str, Callable[[bytes], Any]]] = {
    "boolean": lambda term: bool(term[0]),
    "objectId": ObjectId,
    "token": bytes.decode,
    "uuid": lambda term: Binary(term, UUID_SUBTYPE),
}
