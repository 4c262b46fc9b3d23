"""The descriptions of the writes of `$out` and `$merge`, which the server performs."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.errors import MongoError
from psdb_base.former_behavior import Former
from psdb_base.mongodb_versions import LATEST, Version
from psdb_query.context import Env
from psdb_query.expressions.core import Expr


class OutTarget(Struct, frozen=True):
    """The collection that `$out` replaces.

    `time_series` holds the options, such as `timeField`, if it is a time-series collection.
    """

    database: str
    collection: str
    time_series: Document | None = None


class MergeKey(Struct, frozen=True):
    """The fields on which `$merge` matches input documents with target documents.

    If their unique index is `sparse`, every input document must have a value for each field.
    """

    fields: tuple[str, ...] = ("_id",)
    sparse: bool = False

    def of(self, doc: Document) -> Document:
        """Return a document's key. Raises error 51185 for an array, 51132 for a missing value."""
        return {field: self._value(doc, field) for field in self.fields}

    def _value(self, doc: Document, field: str) -> Any:
        value: Any = doc
        for name in field.split("."):
            value = value.get(name, MISSING) if type(value) is dict else MISSING
            if type(value) is list:
                raise MongoError(51185, f"$merge write error: 'on' field '{field}' is an array")
        if value is UNDEFINED or (self.sparse and (value is MISSING or value is None)):
            raise MongoError(
                51132,
                f"$merge write error: 'on' field '{field}' cannot be missing, null, undefined or "
                "an array",
            )
        return None if value is MISSING else value


class MergeStatement(Struct, frozen=True):
    """The insert or update statement that `$merge` executes for one document.

    Attributes:
        kind: `insert` or `update`. The attributes after `query` apply only to updates.
        document: The input document.
        query: The values of the `on` fields.
        update: A replacement document, update operators or a pipeline.
        constants: The variables of that pipeline.
        upsert: Whether to insert the input document if no document matches.
        must_match: Whether the lack of a match raises MergeStageNoMatchingDocument (13113).
    """

    kind: str
    document: Document
    query: Document
    update: Document | list[Document] | None = None
    constants: Document | None = None
    upsert: bool = False
    must_match: bool = False

    @property
    def filter(self) -> Document:
        return {field: {"$eq": value} for field, value in self.query.items()}

    @property
    def has_operators(self) -> bool:
        """Whether the update consists of operators, whose upsert would reorder the fields."""
        return type(self.update) is dict and self.update is not self.document

    @property
    def supplied(self) -> bool:
        """Whether an upsert inserts the constant `new` instead of the result of the update."""
        return self.upsert and self.constants is not None


class MergeTarget(Struct, frozen=True):
    """The target collection and options of a `$merge`.

    Attributes:
        on: The fields to match on, or None for `_id` and the shard key. They need a unique index,
            which the server checks in `merge_key`.
        when_matched: `replace`, `merge`, `keepExisting`, `fail` or `pipeline`.
        pipeline: The update pipeline if `when_matched` is `pipeline`.
        let: Its variables, including `new`, which are evaluated on the input document.
        outer: The names of the enclosing pipeline's variables, which the update may also use.
        when_not_matched: `insert`, `discard` or `fail`.
        collation: The pipeline's `Collation` or None. The unique index must have the same one.
    """

    database: str
    collection: str
    on: tuple[str, ...] | None
    when_matched: str
    pipeline: list[Document] | None
    let: dict[str, Expr]
    outer: tuple[str, ...]
    when_not_matched: str
    collation: Any = None
    version: Version = LATEST

    def variables(self, doc: Document, env: Env) -> Document:
        """Evaluate `let` on an input document, except for `new`, which is that document."""
        values = {name: expr.evaluate(doc, env) for name, expr in self.let.items() if name != "new"}
        return {name: value for name, value in values.items() if value is not MISSING}

    def statement(
        self, doc: Document, variables: Document, env: Env, key: MergeKey
    ) -> MergeStatement:
        """Return the statement for a document, given the result of `variables`."""
        query = key.of(doc)
        if self.when_matched == "fail":
            return MergeStatement("insert", doc, query)
        uses_operators = self.when_matched in ("keepExisting", "merge")
        if uses_operators and Former.MERGE_SORTS_FIELDS.applies(self.version):
            # The document was inserted by the operators' upsert, which orders fields by name.
            doc = {name: doc[name] for name in ("_id", *query, *sorted(doc)) if name in doc}
        update: Document | list[Document] = doc
        constants: Document | None = None
        if self.when_matched == "keepExisting":
            update = {"$setOnInsert": doc}
        elif self.when_matched == "merge":
            # Keep the target's `_id`: the input's may be an equal number of another type.
            found_by_id = "_id" in query
            update = {"$set": {n: v for n, v in doc.items() if n != "_id" or not found_by_id}}
        elif self.pipeline is not None:
            update = self.pipeline
            outer = {name: env[name] for name in self.outer if env[name] is not MISSING}
            constants = {**outer, **variables, "new": doc}  # a missing value hides no outer one
        return MergeStatement(
            "update",
            doc,
            query,
            update,
            constants,
            self.when_not_matched == "insert",
            self.when_not_matched == "fail",
        )
