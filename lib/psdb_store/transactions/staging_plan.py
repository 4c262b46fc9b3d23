"""The counterpart of `WritePlan` for a large write in a transaction."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from psdb_base.documents.diff import WrittenPathsGetter
from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import pausable
from psdb_store.records.change_set import Version
from psdb_store.records.collection import Collection
from psdb_store.transactions.apply import Step

if TYPE_CHECKING:
    from psdb_store.transactions.transaction import Transaction


class StagingPlan:
    """One write that is checked and claimed with pause points, and staged by `Transaction.apply`.

    Its methods take the arguments of those of `WritePlan`, and raise like those of `Transaction`.

    Attributes:
        collections: The collection that it writes to.
        write: The step, the new document and the staged index entries that follow from them.
    """

    def __init__(self, transaction: Transaction) -> None:
        self.collections: list[Collection] = []
        self.write: tuple[Step, Document | None, dict[str, Any]] | None = None
        self._transaction = transaction
        self._steps = len(transaction.steps)
        self._settings: object = None

    @pausable
    def insert(
        self,
        c: Collection,
        raw: bytes,
        doc: Document,
        *,
        upsert: bool = False,
        line: bytes | None = None,
    ) -> None:
        del line
        new = self._transaction.version(self._transaction.next_rid, raw, doc)
        self._claim(Step(c, new, None, "upsert" if upsert else ""), new.rid, doc)

    @pausable
    def update(
        self,
        c: Collection,
        rid: int,
        new: tuple[bytes, Document],
        old: Version,  # noqa: ARG002
        kind: str,
        along: WrittenPathsGetter | None,
        *,
        is_source: bool = False,  # noqa: ARG002
    ) -> None:
        record = self._transaction.version(rid, *new)
        self._claim(Step(c, record, self._transaction.state(c).get(rid), kind, along), rid, new[1])

    @pausable
    def delete(self, c: Collection, rid: int, old: Version) -> None:  # noqa: ARG002
        self._claim(Step(c, None, self._transaction.state(c).get(rid)), rid, None)

    def finish(self, document: Document) -> None:
        """Do nothing: the unique keys have been checked."""

    @pausable
    def _claim(self, step: Step, rid: int, doc: Document | None) -> None:
        c = step.collection
        self.collections, self._settings = [c], (c.secondary, c.options)
        state = self._transaction.writable(c)
        state.claim(rid, step.old, doc, b"" if doc is None else c.key_of(doc, rid))
        self.write = step, doc, state.entries_after(rid, doc)

    @property
    def is_current(self) -> bool:
        """Whether the indexes, the options and the transaction's staged writes are unchanged."""
        return self._steps == len(self._transaction.steps) and all(
            (c.secondary, c.options) == self._settings for c in self.collections
        )
