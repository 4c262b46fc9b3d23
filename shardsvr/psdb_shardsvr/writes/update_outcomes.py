"""What an update makes of documents, worked out away from the event loop where that may take long.

A pipeline that calls JavaScript or loops over arrays may take seconds for one document, and a
write has no await between its check and its effect. So the outcomes come first, each kept with the
record it was made of: a write uses one while that record is the latest, and has it made again
otherwise.
"""

from __future__ import annotations

from collections.abc import Callable

from bson.objectid import ObjectId

from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_query.context import CompileContext, Env
from psdb_query.updates import Update
from psdb_server.dispatch.operations import INTERRUPTION_CODES, Operation
from psdb_server.execution.scripting import Scripts
from psdb_store.records.record import Record


class Outcomes:
    """The outcomes of one compiled update.

    Args:
        update: The update.
        context: What it was compiled in.
        env: What it is evaluated in.

    Attributes:
        kind: That of the update.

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

    def lacks(self, record: Record) -> bool:
        """Tell whether `prepare` has to see a record before it may be written."""
        if self._scripts is None:
            return False
        made = self._made.get(record.rid)
        return made is None or made[0] is not record

    async def prepare(self, op: Operation, records: list[Record]) -> None:
        """Work out what becomes of records, up to the first that fails."""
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
                if error.code in INTERRUPTION_CODES:
                    raise
                made.append(error)
                break
        return made

    def take(
        self, record: Record, position: Callable[[Document], str | None] | None = None
    ) -> tuple[Document, Document]:
        """Return a record's document and what becomes of it: the same object if nothing does.

        Args:
            record: The record.
            position: Finds what the positional `$` stands for, where the update has one.

        Raises:
            MongoError: What the update fails with.

        """
        made = self._made.pop(record.rid, None)
        if made is None or made[0] is not record:
            old = record.document()
            at = None if position is None else position(old)
            return old, self._update.apply(old, self._env, position=at)
        if isinstance(made[2], MongoError):
            raise made[2]
        return made[1], made[2]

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
