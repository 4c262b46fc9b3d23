"""Signed cluster times: a client passes them on between servers, and must not make them up.

A time that is ahead of all others would be taken over by the whole cluster. So where users log in
a server proves each time that it tells with a key that the servers of the cluster share, and takes
over from clients only what has such a proof. What another key was used for is left alone: keys are
exchanged server by server.
"""

from __future__ import annotations

import hmac
from functools import lru_cache
from hashlib import blake2b, sha256
from typing import Any, Final, TypeAlias

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_world.hybrid_clock import number_of
from psdb_world.ports import World

Proof: TypeAlias = tuple[bytes, int]
"""What a time is told with: a hash, and the number of the key that it was made with."""
_HASH_BYTES: Final = 20
NO_PROOF: Final = bytes(_HASH_BYTES), 0


class TimeProofs:
    """Makes and checks the proofs of one node."""

    def __init__(self, world: World) -> None:
        self._keys = {_number(key): sha256(key).digest() for key in world.time_keys}
        self._newest = next(iter(self._keys), 0)

    def prove(self, time: int) -> Proof:
        """Return the proof of a time, given as a number."""
        if not self._newest:
            return NO_PROOF
        return _hash(self._keys[self._newest], time), self._newest

    def holds(self, gossip: Document) -> bool:
        """Tell whether a client's `$clusterTime` may be taken over; 204 for a false proof."""
        if not self._newest:
            return True
        signature: Any = gossip.get("signature")
        given = signature if type(signature) is dict else {}
        key = self._keys.get(given.get("keyId", 0)) if isinstance(given.get("keyId"), int) else None
        if key is None:
            return False
        proof = given.get("hash")
        if isinstance(proof, bytes) and hmac.compare_digest(
            proof, _hash(key, number_of(gossip["clusterTime"]))
        ):
            return True
        raise MongoError(Code.TIME_PROOF_MISMATCH, "Proof does not match the cluster time")


def _number(key: bytes) -> int:
    """Return a key's number, a positive one of 63 bits that says nothing about the key."""
    return int.from_bytes(sha256(b"number" + key).digest()[:8], "big") >> 1 | 1


@lru_cache(maxsize=8)
def _hash(key: bytes, time: int) -> bytes:
    """Return a time's hash; every write tells a new time, and this one takes a microsecond."""
    return blake2b(time.to_bytes(8, "little"), key=key, digest_size=_HASH_BYTES).digest()
