"""Logical session ids (`lsid`): a client-chosen UUID plus a digest of the owning user.

Two users that choose the same UUID have distinct sessions. A retryable write that moves a document
between shards runs as an internal transaction in a child session, whose id consists of the parent
session's id, the write's transaction number and another UUID.
"""

from __future__ import annotations

from functools import lru_cache
from hashlib import sha256
from typing import Any, Final, NamedTuple

import orjson
from bson.binary import UUID_SUBTYPE, Binary
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError

NO_USER_DIGEST: Final = sha256(b"").digest()
"""The user digest of an unauthenticated session."""


@lru_cache(maxsize=1024)
def digest_of(user: str, db: str) -> bytes:
    """Return the digest that identifies a user in session ids."""
    return sha256(f"{user}@{db}".encode()).digest() if user or db else NO_USER_DIGEST


class SessionId(NamedTuple):
    """A logical session id, compared and hashed by value.

    Attributes:
        id: The 16 bytes chosen by the client.
        uid: The 32-byte digest of the user.
        txn_number, txn_uuid: For a child session, the transaction number of the parent's write and
            the child's own 16-byte UUID.
    """

    id: bytes
    uid: bytes = NO_USER_DIGEST
    txn_number: int | None = None
    txn_uuid: bytes | None = None

    @property
    def is_plain(self) -> bool:
        """Whether `id` alone identifies the session: it has no user and is not a child."""
        return self.uid == NO_USER_DIGEST and self.txn_uuid is None and self.txn_number is None

    @property
    def document(self) -> Document:
        """The id as an `lsid` document. `uid` is present only if the session has a user."""
        fields: Document = {"id": Binary(self.id, UUID_SUBTYPE)}
        if self.uid != NO_USER_DIGEST:
            fields["uid"] = Binary(self.uid)
        if self.txn_number is not None:
            fields["txnNumber"] = Int64(self.txn_number)
        if self.txn_uuid is not None:
            fields["txnUUID"] = Binary(self.txn_uuid, UUID_SUBTYPE)
        return fields

    @property
    def reported(self) -> Document:
        """The id as diagnostic commands show it, which always includes `uid`."""
        return {"id": Binary(self.id, UUID_SUBTYPE), "uid": Binary(self.uid), **self.document}

    @property
    def value(self) -> Any:
        """The compact form for internal documents: the UUID if `is_plain`, else `document`."""
        return Binary(self.id, UUID_SUBTYPE) if self.is_plain else self.document

    @property
    def before_move(self) -> SessionId:
        """The id under which config servers record this session's writes to a moved database.

        They can also be a shard, which would skip a statement that was recorded under the real id.
        """
        return self._replace(id=sha256(b"before move" + self.id).digest()[: len(self.id)])

    @classmethod
    def read(cls, value: Any) -> SessionId:
        """Parse the output of `document` or `value`, or a client's `lsid`."""
        if type(value) is not dict:
            return cls(bytes(value))
        if len(value) == 1:  # the common case
            return cls(bytes(value["id"]))
        number, uuid = value.get("txnNumber"), value.get("txnUUID")
        uid = bytes(value.get("uid", NO_USER_DIGEST))
        if len(uid) != len(NO_USER_DIGEST):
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
        """Return the JSON form used in data files: only the hex UUID if `is_plain`."""
        if self.is_plain:
            return b'"%b"' % self.id.hex().encode()
        fields: dict[str, Any] = {"id": self.id.hex()}
        if self.uid != NO_USER_DIGEST:
            fields["uid"] = self.uid.hex()
        if self.txn_number is not None:
            fields["txnNumber"] = self.txn_number
        if self.txn_uuid is not None:
            fields["txnUUID"] = self.txn_uuid.hex()
        return orjson.dumps(fields)

    @classmethod
    def from_json(cls, fields: str | dict[str, Any]) -> SessionId:
        """Restore an id from the parsed output of `json_bytes`."""
        if type(fields) is str:
            return cls(bytes.fromhex(fields))
        assert type(fields) is dict
        uuid = fields.get("txnUUID")
        return cls(
            bytes.fromhex(fields["id"]),
            bytes.fromhex(fields.get("uid", NO_USER_DIGEST.hex())),
            fields.get("txnNumber"),
            None if uuid is None else bytes.fromhex(uuid),
        )
