"""Whether both sides are equal, document by document, in the order of `_id`."""

from __future__ import annotations

import hashlib
import time
from collections.abc import Iterator
from itertools import zip_longest
from typing import Any, Final

from bson import encode
from bson.raw_bson import RawBSONDocument
from msgspec import Struct

from psdb.sync import definitions
from psdb.sync.transfer import Client, Transfer

RANGE: Final = 10_000
"""Documents a digest is of."""
ATTEMPTS: Final = 10
"""For a document that differs: what was just written may still be on its way."""


class Range(Struct):
    """A range of a collection.

    Attributes:
        first, last: The outermost `_id`s.
        count: Documents.
        digest: Of the source's bytes.

    """

    first: Any
    last: Any
    count: int
    digest: str


class Comparison(Struct):
    """What a collection's comparison gave."""

    ns: str
    ranges: list[Range]
    different: list[Any]

    @property
    def count(self) -> int:
        """Documents of the source."""
        return sum(one.count for one in self.ranges)


def compare(transfer: Transfer, ns: str, *, patient: bool) -> Comparison:
    """Compare a collection; `patient` when the target still follows the source."""
    ranges: list[Range] = []
    only: tuple[dict[bytes, bytes], dict[bytes, bytes]] = ({}, {})
    digest = hashlib.blake2b(digest_size=16)
    both = zip_longest(
        _documents(transfer, transfer.source, ns), _documents(transfer, transfer.target, ns)
    )
    for ours, theirs in both:
        if ours is not None:
            if not ranges or ranges[-1].count == RANGE:
                digest = hashlib.blake2b(digest_size=16)
                ranges.append(Range(ours[1], ours[1], 0, ""))
            digest.update(ours[2])
            ranges[-1].last, ranges[-1].digest = ours[1], digest.hexdigest()
            ranges[-1].count += 1
        for place, one in enumerate((ours, theirs)):
            if one is not None:
                if only[1 - place].get(one[0]) == one[2]:
                    del only[1 - place][one[0]]
                else:
                    only[place][one[0]] = one[2]
    keys = [RawBSONDocument(encoded)[""] for encoded in only[0] | only[1]]
    return Comparison(
        ns, ranges, [key for key in keys if not _is_equal_soon(transfer, ns, key, patient=patient)]
    )


def is_equal(transfer: Transfer, ns: str) -> bool:
    """Tell whether both sides have the same documents, in whatever order."""
    ours, theirs = (
        sum(
            int.from_bytes(hashlib.blake2b(data, digest_size=16).digest())
            for _, _, data in _documents(transfer, client, ns)
        )
        for client in (transfer.source, transfer.target)
    )
    return ours == theirs


def _documents(transfer: Transfer, client: Client, ns: str) -> Iterator[tuple[bytes, Any, bytes]]:
    """Yield each document's key as bytes, its key, and its bytes as the target should have them."""
    found = transfer.raw(client, ns).find({})
    definition = definitions.read(client, *ns.split(".", 1))
    if definition is not None and definition.kind == "collection":
        found = found.sort("_id", 1)
    rewrite = transfer.choice.rewriter(ns) if client is transfer.source else None
    for one in found:
        key = one.get("_id")
        data = bytes(one.raw) if rewrite is None else encode(rewrite(one))
        yield definitions.key_bytes(key), key, data


def _is_equal_soon(transfer: Transfer, ns: str, key: Any, *, patient: bool) -> bool:
    """Look at a document again, on both sides."""
    rewrite = transfer.choice.rewriter(ns)
    for _ in range(ATTEMPTS if patient else 1):
        ours = transfer.raw(transfer.source, ns).find_one({"_id": key})
        theirs = transfer.raw(transfer.target, ns).find_one({"_id": key})
        wanted = ours if ours is None or rewrite is None else RawBSONDocument(encode(rewrite(ours)))
        if (wanted and wanted.raw) == (theirs and theirs.raw):
            return True
        if patient:
            time.sleep(0.5)
    return False
