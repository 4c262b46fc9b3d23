"""`psdb sync verify`: a comparison of the definitions and documents on both sides."""

from __future__ import annotations

import hashlib
import time
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import zip_longest
from typing import Any, Final

from bson.raw_bson import RawBSONDocument
from msgspec import Struct

from psdb.sync import catalog
from psdb.sync.deployment import RAW_CODEC, Deployment
from psdb.sync.job import COMMITTED
from psdb.sync.transfer import Transfer, key_bytes
from psdb_base import collection_definitions
from psdb_base.collection_definitions import Definition

_RANGE_DOCUMENTS: Final = 10_000
_RECHECK_SECONDS: Final = 5.0
"""How long a difference may persist while the target is following the source."""


class Comparison(Struct):
    """The result for one namespace.

    Attributes:
        count: The number of documents on the source.
        digests: A digest of each consecutive range of the source's documents.
        different_keys: The `_id`s of the documents that differ or exist on one side only.
        problems: Descriptions of all other differences.
    """

    count: int = 0
    digests: list[str] = []
    different_keys: list[Any] = []
    problems: list[str] = []


class Verifier:
    """Compares namespaces. With `following`, differences are checked again for a few seconds."""

    def __init__(self, transfer: Transfer, *, following: bool = False) -> None:
        self._source = transfer.source
        self._target = transfer.target
        self._selection = transfer.selection
        self._job = transfer.job
        self._following = following

    def compare(self, ns: str) -> Comparison:
        problems = self._recheck(lambda _: self._definition_differences(ns), [])
        source, target = catalog.read(self._source, ns), catalog.read(self._target, ns)
        if source is None or target is None or source.is_view or target.is_view:
            return Comparison(problems=problems)
        result = self._compare_documents(ns, source)
        if not source.is_time_series:  # there, `_id` is neither unique nor indexed
            result.different_keys = self._recheck(
                lambda keys: [key for key in keys if self._document_differs(ns, source, key)],
                result.different_keys,
            )
        if source.is_capped and not result.different_keys:
            problems += self._recheck(lambda _: self._order_differences(ns, source), [])
        result.problems = problems
        return result

    def has_equal_documents(self, ns: str, definition: Definition) -> bool:
        """Return whether both sides hold the same documents, using constant memory."""
        sides = [self._scan(side, ns, definition) for side in (self._source, self._target)]
        if definition.is_capped:
            return all(source == target for source, target in zip_longest(*sides))
        source_sum, target_sum = (sum(int.from_bytes(d) for _, d in side) for side in sides)
        return source_sum == target_sum

    def _definition_differences(self, ns: str) -> list[str]:
        wanted = catalog.read(self._source, ns)
        if wanted is None:
            return ["it exists only on the target"] if catalog.read(self._target, ns) else []
        differences = catalog.differences(self._source, self._target, ns, wanted)
        if differences and self._job.phase != COMMITTED:
            wanted = collection_definitions.while_copying(wanted)
            return catalog.differences(self._source, self._target, ns, wanted)
        return differences

    def _order_differences(self, ns: str, definition: Definition) -> list[str]:
        is_equal = self.has_equal_documents(ns, definition)
        return [] if is_equal else ["the documents are in a different order"]

    def _compare_documents(self, ns: str, definition: Definition) -> Comparison:
        """Scan both sides in step. Memory is needed only for documents that are not yet matched."""
        result = Comparison()
        unmatched: Counter[tuple[bytes, bytes]] = Counter()
        range_digest = hashlib.blake2b(digest_size=16)
        sides = [self._scan(side, ns, definition) for side in (self._source, self._target)]
        for source, target in zip_longest(*sides):
            if source is not None:
                if result.count % _RANGE_DOCUMENTS == 0:
                    range_digest = hashlib.blake2b(digest_size=16)
                    result.digests.append("")
                range_digest.update(source[1])
                result.digests[-1] = range_digest.hexdigest()
                result.count += 1
            for document, sign in ((source, 1), (target, -1)):
                if document is not None:
                    unmatched[document] += sign
                    if not unmatched[document]:
                        del unmatched[document]
        keys = dict.fromkeys(key for key, _ in unmatched)
        result.different_keys = [RawBSONDocument(key, RAW_CODEC)[""] for key in keys]
        return result

    def _document_differs(self, ns: str, definition: Definition, key: Any) -> bool:
        source, target = (
            list(self._scan(side, ns, definition, filter={"_id": {"$eq": key}}))
            for side in (self._source, self._target)
        )
        return source != target

    def _scan(
        self, side: Deployment, ns: str, definition: Definition, **arguments: Any
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield each document's encoded `_id` and a digest of its expected content."""
        if not definition.is_capped and not definition.is_time_series:
            arguments["sort"] = {"_id": 1}
        for document in side.find(ns, **arguments):
            raw = bytes(document.raw)
            if side is self._source:
                raw = self._selection.rewrite(ns, raw)
            if self._job.outdated_masks:
                raw = self._selection.without_masked_fields(ns, raw)
            raw = collection_definitions.comparable_document(definition, raw)
            yield key_bytes(document.get("_id")), hashlib.blake2b(raw, digest_size=16).digest()

    def _recheck(self, check: Callable[[list[Any]], list[Any]], suspects: list[Any]) -> list[Any]:
        """Return the differences that persist. `check` receives its previous result."""
        differences = check(suspects)
        deadline = time.monotonic() + _RECHECK_SECONDS
        while differences and self._following and time.monotonic() < deadline:
            time.sleep(0.25)
            differences = check(differences)
        return differences
