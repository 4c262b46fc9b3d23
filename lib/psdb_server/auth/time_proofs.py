"""Signing and verification of the cluster times that clients gossip between servers.

The whole cluster adopts the highest time it sees, so a client must not be able to forge one. With
authentication enabled, a server signs each time it returns with a key that the cluster shares, and
adopts a client's time only if the signature is valid. A time signed with an unknown key is ignored
rather than rejected, because keys are rotated one server at a time.

A server signs with its key file. Without a key file, it uses
a key that its replica set or its config servers store, and every server with TLS accepts that key.
While only some servers have a key file, the others receive times that they cannot verify. If a read
depends on such a time, they fetch the current time from their peers instead.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable
from functools import lru_cache
from hashlib import blake2b, sha256
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_world.hybrid_clock import timestamp_to_int
from psdb_world.ports import World

type Proof = tuple[bytes, int]
"""The signature of a cluster time: a keyed hash and the id of its key."""
_HASH_BYTES: Final = 20
NO_PROOF: Final = bytes(_HASH_BYTES), 0


class TimeProofs:
    """Signs and verifies cluster times for one node.

    Attributes:
        stored_key: Returns the stored key, if this server has it yet.
    """

    def __init__(self, world: World) -> None:
        self._keys = {_key_id(key): sha256(key).digest() for key in world.time_keys}
        self._newest = next(iter(self._keys), 0)
        self.needs_stored_key = bool(self._keys) and world.tls is not None
        self._signs_with_stored_key = self.needs_stored_key and not world.cluster_keys
        self.stored_key: Callable[[], bytes | None] = lambda: None

    def prove(self, time: int) -> Proof:
        """Sign a cluster time, given as an integer."""
        if not self._newest:
            return NO_PROOF
        if self._signs_with_stored_key and (key := self.stored_key()):
            return _hash(key, time), _key_id(key)
        return _hash(self._keys[self._newest], time), self._newest

    def holds(self, gossip: Document) -> bool:
        """Return whether a client's `$clusterTime` may be adopted.

        Raises TimeProofMismatch (204) if the key is known and the signature is wrong.
        """
        if not self._newest:
            return True
        signature: Any = gossip.get("signature")
        given = signature if type(signature) is dict else {}
        key = self._keys.get(given.get("keyId", 0)) if isinstance(given.get("keyId"), int) else None
        if key is None and (stored := self.stored_key()) and _key_id(stored) == given.get("keyId"):
            key = stored
        if key is None:
            return False
        proof = given.get("hash")
        if isinstance(proof, bytes) and hmac.compare_digest(
            proof, _hash(key, timestamp_to_int(gossip["clusterTime"]))
        ):
            return True
        raise MongoError(Code.TIME_PROOF_MISMATCH, "Proof does not match the cluster time")


@lru_cache(maxsize=8)
def _key_id(key: bytes) -> int:
    """Return a key's id: a positive 63-bit integer that reveals nothing about the key."""
    return int.from_bytes(sha256(b"number" + key).digest()[:8], "big") >> 1 | 1


@lru_cache(maxsize=8)
def _hash(key: bytes, time: int) -> bytes:
    """Hash a cluster time. Every write needs a new hash, and BLAKE2 takes only a microsecond."""
    return blake2b(time.to_bytes(8, "little"), key=key, digest_size=_HASH_BYTES).digest()
