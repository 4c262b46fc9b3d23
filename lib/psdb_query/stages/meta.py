"""Per-document metadata in pipelines, such as text scores and distances.

Documents remain plain dicts. A source with metadata yields `MetaBatch` objects, which carry a
parallel list of metadata dicts. Expressions read metadata from the environment entry `META`, so
stages process such a batch one document at a time. Pipelines without metadata have no overhead.
`$sort` preserves metadata, whereas stages that build new documents, such as `$group`, drop it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import repeat
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query.context import Env
from psdb_query.dependencies import META

SCORE_FIELD: Final = "__psdbTextScore"
"""The temporary field in which a shard sends a document's text score to the router."""


class MetaBatch(list[Document]):
    """A batch with metadata: `meta[i]` belongs to document `i`."""

    __slots__ = ("meta",)

    def __init__(
        self, documents: Iterable[Document] = (), meta: list[dict[str, Any]] | None = None
    ) -> None:
        super().__init__(documents)
        self.meta: list[dict[str, Any]] = [{} for _ in self] if meta is None else meta

    def append_batch(self, other: MetaBatch) -> None:
        self.extend(other)
        self.meta.extend(other.meta)

    def cut(self, start: int, stop: int) -> MetaBatch:
        """Return a slice with its metadata."""
        return MetaBatch(self[start:stop], self.meta[start:stop])

    def take(self, positions: Iterable[int]) -> MetaBatch:
        """Return the documents at these positions, in this order."""
        chosen = list(positions)
        return MetaBatch([self[at] for at in chosen], [self.meta[at] for at in chosen])


def cut(batch: list[Document], start: int, stop: int) -> list[Document]:
    """Slice a batch, including any metadata."""
    return batch.cut(start, stop) if type(batch) is MetaBatch else batch[start:stop]


def envs(batch: list[Document], env: Env) -> Iterable[Env]:
    """Return the environment for each document of a batch."""
    if type(batch) is MetaBatch:
        return ({**env, META: meta} for meta in batch.meta)
    return repeat(env, len(batch))


def per_document(
    transform: Callable[[list[Document], Env], list[Document]], batch: MetaBatch, env: Env
) -> MetaBatch:
    """Transform one document at a time, with its metadata in the environment."""
    result = MetaBatch()
    for document, meta in zip(batch, batch.meta, strict=True):
        output = transform([document], {**env, META: meta})
        result.extend(output)
        result.meta.extend([meta] * len(output))
    return result


def with_scores(batch: list[Document]) -> list[Document]:
    """Move the text scores that a shard sent in `SCORE_FIELD` into metadata."""
    if not batch or SCORE_FIELD not in batch[0]:
        return batch
    metas = [{"textScore": document.pop(SCORE_FIELD)} for document in batch]
    return MetaBatch(batch, metas)


def check_score_details(wanted: frozenset[str], elements: Iterable[Document]) -> None:
    """Raise error 40218 if a pipeline reads score details that none of its stages produces."""
    if "scoreDetails" in wanted and not has_score_details(elements):
        raise MongoError(40218, "query requires scoreDetails metadata, but it is not available")


def has_score_details(elements: Iterable[Document]) -> bool:
    """Return whether a stage of a pipeline has the option `scoreDetails: true`."""
    return any(
        type(spec) is dict and spec.get("scoreDetails") is True
        for element in elements
        for name, spec in element.items()
        if name in ("$rankFusion", "$score", "$scoreFusion", "$search")
    )
