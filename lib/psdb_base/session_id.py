"""The id of a logical session: which one, and whose.

Two users may choose the same UUID and have two sessions all the same. A retryable write that
moves a document between shards runs a transaction of its own, in a session within the client's:
it has that session's id, and the write's number and a UUID beside it.
"""

from __future__ import annotations

from functools import lru_cache
from hashlib import sha256
from typing import Any, Final, NamedTuple

import orjson
from bson.binary import UUID_SUBTYPE, Binary
from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document

NOBODY: Final = sha256(b"").digest()
"""Stands for the user where nobody has authenticated."""


@lru_cache(maxsize=1024)
def digest_of(user: str, db: str) -> bytes:
    """Return what stands for a user in the ids of sessions."""
    return sha256(f"{user}@{db}".encode()).digest() if user or db else NOBODY


class SessionId(NamedTuple):
    """A session's id, a value that is compared and hashed as a whole.

    Attributes:
        id: Sixteen bytes that the client chose.
        uid: Digest of its user, 32 bytes.
        txn_number, txn_uuid: Of a session within another one: the write that it is for, and its
            own sixteen bytes.

    """

    id: bytes
    uid: bytes = NOBODY
    txn_number: int | None = None
    txn_uuid: bytes | None = None

    @property
    def is_plain(self) -> bool:
        """Whether `id` says all: a client's own session, and no user."""
        return self.uid == NOBODY and self.txn_uuid is None and self.txn_number is None

    @property
    def document(self) -> Document:
        """The id as commands carry it; the user only where there is one."""
        shown: Document = {"id": Binary(self.id, UUID_SUBTYPE)}
        if self.uid != NOBODY:
            shown["uid"] = Binary(self.uid)
        if self.txn_number is not None:
            shown["txnNumber"] = Int64(self.txn_number)
        if self.txn_uuid is not None:
            shown["txnUUID"] = Binary(self.txn_uuid, UUID_SUBTYPE)
        return shown

    @property
    def value(self) -> Any:
        """The id within documents of ours: its bytes where they say all, else the document."""
        return Binary(self.id, UUID_SUBTYPE) if self.is_plain else self.document

    @classmethod
    def read(cls, value: Any) -> SessionId:
        """Return the id that `document` or `value` gave, or a client in the form of the former."""
        if type(value) is not dict:
            return cls(bytes(value))
        if len(value) == 1:  # nearly always
            return cls(bytes(value["id"]))
        number, uuid = value.get("txnNumber"), value.get("txnUUID")
        uid = bytes(value.get("uid", NOBODY))
        if len(uid) != len(NOBODY):
            raise MongoError(
                Code.UNSUPPORTED_FORMAT, f"Unsupported SHA256Block hash length: {len(uid)}"
            )
        return cls(
            bytes(value["id"]),
            uid,
            None if number is None else int(number),
            None if uuid is None else bytes(uuid),
        )

    def json_bytes(self) -> bytes:
        """Return the form in the store's files: the hex of the id where that says all."""
        if self.is_plain:
            return b'"%b"' % self.id.hex().encode()
        shown: dict[str, Any] = {"id": self.id.hex()}
        if self.uid != NOBODY:
            shown["uid"] = self.uid.hex()
        if self.txn_number is not None:
            shown["txnNumber"] = self.txn_number
        if self.txn_uuid is not None:
            shown["txnUUID"] = self.txn_uuid.hex()
        return orjson.dumps(shown)

    @classmethod
    def from_json(cls, shown: str | dict[str, Any]) -> SessionId:
        """Return the id that `json_bytes` wrote, parsed."""
        if type(shown) is str:
            return cls(bytes.fromhex(shown))
        assert type(shown) is dict
        uuid = shown.get("txnUUID")
        return cls(
            bytes.fromhex(shown["id"]),
            bytes.fromhex(shown.get("uid", NOBODY.hex())),
            shown.get("txnNumber"),
            None if uuid is None else bytes.fromhex(uuid),
        )
