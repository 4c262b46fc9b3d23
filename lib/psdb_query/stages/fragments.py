"""Fragments, which carry an oversized intermediate document from a shard to a router.

The size limit applies to a pipeline's results, not to the documents between its stages, wherever
the pipeline is split. A shard therefore cuts such a document's BSON into pieces, and returns each
through its cursor as `{piece: <bytes>}`.

The first fragment is recognized by its size, just above the limit, because a client's document can
have any field. The length at the start of the BSON then determines which fragment is the last.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.limits import DOCUMENT_INTERNAL_BYTES_MAX

ACCEPTS_FRAGMENTS: Final[Document] = {"$client": {"fragments": True}}
"""A router adds this to its `aggregate`."""
EXAMINED: Final = "$examined"
"""The first reply to a request with that marker has the shard's work in this field, for joins."""


def is_for_stages(body: Document) -> bool:
    """Return whether the results of a request go to the stages of a router."""
    return bool(body.get("$client") == ACCEPTS_FRAGMENTS["$client"])


def accepts_fragments(body: Document) -> bool:
    return "fromRouter" in body and is_for_stages(body)


def fragments_of(raw: bytes) -> Iterator[bytes]:
    for start in range(0, len(raw), DOCUMENT_INTERNAL_BYTES_MAX):
        yield bson_codec.encode({"piece": raw[start : start + DOCUMENT_INTERNAL_BYTES_MAX]})


class Reassembly:
    """Restores the documents of one cursor, whose fragments span batches."""

    def __init__(self) -> None:
        self._partial = bytearray()

    def completed_by(self, batch: list[bytes]) -> list[bytes]:
        """Return the documents that end in a batch, which must not be empty."""
        partial = self._partial
        if not partial and max(map(len, batch)) <= DOCUMENT_INTERNAL_BYTES_MAX:
            return batch
        documents = []
        for raw in batch:
            if not partial and len(raw) <= DOCUMENT_INTERNAL_BYTES_MAX:
                documents.append(raw)
                continue
            partial += bson_codec.decode(raw)["piece"]
            if len(partial) == int.from_bytes(partial[:4], "little"):
                documents.append(bytes(partial))
                partial.clear()
        return documents
