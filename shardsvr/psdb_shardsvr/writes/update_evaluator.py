"""Computation of updated documents, on the script thread if the update calls JavaScript.

Such an update may take seconds per document, but a write cannot await between its check and its
effect. The results are therefore computed in advance, each stored with its source record. A write
uses a result only if that record is still current, and otherwise has it recomputed.
"""

from __future__ import annotations

from collections.abc import Callable

from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_query.context import CompileContext, Env
from psdb_query.updates import Update
from psdb_server.dispatch.operations import COMMAND_ERROR_CODES, Operation
from psdb_server.execution.scripting import Scripts
from psdb_store.records.record import Record


class UpdateEvaluator:
    """Applies one compiled update to records, caching precomputed results.

    Attributes:
        kind: The kind of the update.
    """

    def __init__(self, update: Update, context: CompileContext, env: Env) -> None:
        self._update = update
        self.kind = update.kind
        self._env = env
        engine = context.javascript
        self._scripts: Scripts | None = None
        if update.kind == "pipeline" and isinstance(engine, Scripts) and engine.used:
            self._scripts = engine
        self._made: dict[int, tuple[Record, Document, Document | MongoError]] = {}

    @property
    def is_scripted(self) -> bool:
        return self._scripts is not None

    def lacks(self, records: list[Record]) -> bool:
        """Return whether records must be passed to `precompute` before they can be written."""
        if self._scripts is None:
            return False
        return any(self._made.get(record.rid, (None,))[0] is not record for record in records)

    async def precompute(self, op: Operation, records: list[Record]) -> None:
        """Precompute the results for records, stopping at the first that fails."""
        assert self._scripts is not None
        documents = [record.document() for record in records]
        made = await self._scripts.run(op, lambda: self._apply_all(documents))
        self._made = {
            record.rid: (record, old, new)
            for record, old, new in zip(records, documents, made, strict=False)
        }

    def _apply_all(self, documents: list[Document]) -> list[Document | MongoError]:
        made: list[Document | MongoError] = []
        for document in documents:
            try:
                made.append(self._update.apply(document, self._env))
            except MongoError as error:
                if error.code in COMMAND_ERROR_CODES:
                    raise
                made.append(error)
                break
        return made

    @pausable
    def take(self, record: Record, position: str | None = None) -> tuple[Document, Document]:
        """Return a record's old and new document, which are the same object if nothing changes.

        `position` is the array element for the positional operator `$`, if the update uses it.
        Raises MongoError if the update fails.
        """
        made = self._made.get(record.rid)
        if made is None or made[0] is not record:
            old = record.document()
            return old, self._update.apply(old, self._env, position=position)
        if isinstance(made[2], MongoError):
            raise made[2].copy()
        return made[1], made[2]

    @pausable
    async def upsert(
        self, op: Operation, filter_: Document, new_id: Callable[[], ObjectId]
    ) -> Document:
        """Return the document that an upsert inserts; see `Update.upsert`."""
        if self._scripts is None:
            return self._update.upsert(filter_, self._env, new_id)
        made_id = new_id()
        return await self._scripts.run(
            op, lambda: self._update.upsert(filter_, self._env, lambda: made_id)
        )
