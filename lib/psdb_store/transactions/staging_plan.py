"""The counterpart of `WritePlan` for a large write in a transaction."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import pausable
from psdb_store.records.change_set import NotPlannableError, Version
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.transactions.apply import Step

if TYPE_CHECKING:
    from psdb_store.transactions.transaction import Transaction


class StagingPlan:
    """One write that is checked and claimed with pause points, and staged by `Transaction.apply`.

    Its methods take the arguments of those of `WritePlan`, and raise like those of `Transaction`.

    Attributes:
        write: The step, an insert's `_id` key, and the staged index entries after the step.
    """

    def __init__(self, transaction: Transaction) -> None:
        self.write: tuple[Step, bytes, dict[str, Any]] | None = None
        self._transaction = transaction
        self._steps = len(transaction.steps)
        self._settings: dict[Collection, object] = {}

    def key_fields(self, c: Collection) -> list[str] | None:
        """Return the collection's `key_fields`. The plan depends on its indexes from now on."""
        self._depend_on(c)
        return self._transaction.key_fields(c)

    def _depend_on(self, c: Collection) -> None:
        self._settings.setdefault(c, (c.secondary, c.options))

    @property
    def collections(self) -> list[Collection]:
        return list(self._settings)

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
        self._claim(self._transaction.insertion(c, raw, doc, line, upsert=upsert), doc)

    @pausable
    def replace(self, c: Collection, rid: int, new: Version, old: Version) -> None:
        step = Step.of_update(c, self._latest(c, rid), new, self._transaction.view.at)
        self._claim(step, new.document, old.document)

    @pausable
    def delete(self, c: Collection, rid: int, old: Version) -> None:  # noqa: ARG002
        self._claim(Step(c, "delete", [], [self._latest(c, rid)], []), None)

    def finish(self, document: Document) -> None:
        """Do nothing: the unique keys have been checked."""

    def _latest(self, c: Collection, rid: int) -> Record:
        record = self._transaction.state(c).get(rid)
        if record is None:
            raise NotPlannableError
        return record

    @pausable
    def _claim(self, step: Step, doc: Document | None, old_doc: Document | None = None) -> None:
        c, rid = step.collection, step.records[0].rid
        self._depend_on(c)
        state = self._transaction.writable(c)
        new, old = next(iter(step.news), None), next(iter(step.olds), None)
        id_key = c.key_of(doc, rid) if old is None and doc is not None else b""
        state.claim(rid, old, doc, id_key, old_doc)
        self.write = step, id_key, state.entries_after(rid, new, doc)

    @property
    def is_current(self) -> bool:
        """Whether the indexes, the options and the transaction's staged writes are unchanged."""
        return self._steps == len(self._transaction.steps) and all(
            (c.secondary, c.options) == known for c, known in self._settings.items()
        )
