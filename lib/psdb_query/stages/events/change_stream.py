"""The `$changeStream` stage: parsing and validation of change stream options.

This stage never runs. The server generates the events and passes them through the remaining stages
with `psdb_query.event_pipeline`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers import resume_tokens
from psdb_base.identifiers.resume_tokens import ResumeToken
from psdb_base.mongodb_versions import LATEST, Version
from psdb_query.stages.model import REPLACED, ModifiedPaths, Stage, StageContext
from psdb_query.stages.specs import check_object
from psdb_query.stages.table import STAGES

NAME: Final = "$changeStream"
SPLIT: Final = "$changeStreamSplitLargeEvent"
_FIELDS: Final = {
    "allChangesForCluster": ("bool",),
    "fullDocument": ("string",),
    "fullDocumentBeforeChange": ("string",),
    "resumeAfter": ("object",),
    "showExpandedEvents": ("bool",),
    "startAfter": ("object",),
    "startAtOperationTime": ("timestamp",),
}
_CHOICES: Final = {
    "fullDocument": ("default", "required", "updateLookup", "whenAvailable"),
    "fullDocumentBeforeChange": ("off", "required", "whenAvailable"),
}
_ALLOWED: Final = frozenset({
    NAME, SPLIT, "$addFields", "$match", "$project", "$redact",
    "$replaceRoot", "$replaceWith", "$set", "$unset",
})  # fmt: skip
"""The stages that are allowed in a change stream pipeline."""
_INTERNAL: Final = ("admin", "config", "local")


class ChangeStreamOptions(Struct, frozen=True):
    """The options of a change stream.

    Attributes:
        database: The watched database, or None for all databases.
        collection: The watched collection, or None for all collections.
        full_document: `default`, `updateLookup`, `whenAvailable` or `required`.
        before_change: `off`, `whenAvailable` or `required`.
        expanded: Whether to report DDL events and additional fields (`showExpandedEvents`).
        after: The token to resume after, or None to start at a time.
        start: The start timestamp as an integer, or None for the current time.
    """

    database: str | None
    collection: str | None
    full_document: str = "default"
    before_change: str = "off"
    expanded: bool = False
    after: ResumeToken | None = None
    start: int | None = None
    version: Version = LATEST

    @property
    def needs_images(self) -> bool:
        """Whether events need the pre-images or post-images of documents."""
        return self.before_change != "off" or self.full_document in ("required", "whenAvailable")

    @property
    def scope(self) -> str:
        """The watched namespace: `db.collection`, `db`, or an empty string for the cluster."""
        if self.collection is not None:
            return f"{self.database}.{self.collection}"
        return self.database or ""


class ChangeStreamStage(Stage):
    name = NAME
    reads_exhaustive = True

    def __init__(self, spec: Document, wanted: ChangeStreamOptions) -> None:
        self.spec = spec
        self.wanted = wanted

    def modified(self) -> ModifiedPaths:
        return REPLACED

    def serialize(self) -> Document:
        return {NAME: self.spec}


def is_change_stream(pipeline: Any) -> bool:
    """Return whether an unparsed pipeline starts with `$changeStream`."""
    return (
        type(pipeline) is list
        and bool(pipeline)
        and type(pipeline[0]) is dict
        and NAME in pipeline[0]
    )


def check_stages(pipeline: Sequence[Any]) -> None:
    """Check that the stages are allowed in a change stream.

    Raises IllegalOperation (20) for a stage that does not work on single events, and error 7182802
    if the split stage is not last. Malformed stages are left to the pipeline compiler.
    """
    for at, stage in enumerate(pipeline, 1):
        name = next(iter(stage), "") if type(stage) is dict else ""
        if name.startswith("$") and name in STAGES and name not in _ALLOWED:
            raise MongoError(
                Code.ILLEGAL_OPERATION, f"{name} is not permitted in a {NAME} pipeline"
            )
        if name == SPLIT and at < len(pipeline):
            raise MongoError(7182802, f"{SPLIT} must be the last stage in the pipeline")


def _parse(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is not dict:
        raise MongoError(6188500, f"{NAME} must take a nested object but found: {NAME}: {spec!r}")
    check_object(NAME, spec, _FIELDS)
    for name, choices in _CHOICES.items():
        if spec.get(name, choices[0]) not in choices:
            raise MongoError(
                Code.BAD_VALUE,
                f"Enumeration value '{spec[name]}' for field '{NAME}.{name}' is not a valid value.",
            )
    database, collection = _namespace(spec, context)
    after = _token(spec)
    start = spec.get("startAtOperationTime")
    return [
        ChangeStreamStage(
            spec,
            ChangeStreamOptions(
                database,
                collection,
                spec.get("fullDocument", "default"),
                spec.get("fullDocumentBeforeChange", "off"),
                bool(spec.get("showExpandedEvents")),
                after,
                None if start is None else start.time << 32 | start.inc,
            ),
        )
    ]


def _namespace(spec: Document, context: StageContext) -> tuple[str | None, str | None]:
    """Return the watched database and collection.

    Raises InvalidOptions (72) or InvalidNamespace (73) if the namespace cannot be watched.
    """
    db, collection = context.database, context.collection
    if spec.get("allChangesForCluster"):
        if db != "admin" or collection is not None:
            raise MongoError(
                Code.INVALID_OPTIONS,
                f"A {NAME} with 'allChangesForCluster:true' may only be opened on the 'admin' "
                "database, and with no collection name; found "
                f"{db}.{'$cmd.aggregate' if collection is None else collection}",
            )
        return None, None
    if db in _INTERNAL:
        raise MongoError(
            Code.INVALID_NAMESPACE, f"{NAME} may not be opened on the internal {db} database"
        )
    if collection is not None and collection.startswith("system."):
        raise MongoError(
            Code.INVALID_NAMESPACE,
            f"{NAME} may not be opened on the internal {db}.{collection} collection",
        )
    return db, collection


def _token(spec: Document) -> ResumeToken | None:
    """Return the resume token, if one is specified."""
    if "resumeAfter" in spec and "startAfter" in spec:
        raise MongoError(
            50865, f"Do not specify both 'resumeAfter' and 'startAfter' in a {NAME} stage"
        )
    given = spec.get("resumeAfter", spec.get("startAfter"))
    if given is None:
        return None
    if "startAtOperationTime" in spec:
        raise MongoError(
            40674, "Only one type of resume option is allowed, but multiple were found"
        )
    token = resume_tokens.parse(given)
    if token.is_invalidate and "resumeAfter" in spec:
        raise MongoError(
            Code.INVALID_RESUME_TOKEN,
            "Attempting to resume a change stream using 'resumeAfter' is not allowed from an "
            "invalidate notification",
        )
    return token


def check_stream_read_concern(level: str | None) -> None:
    """Raise InvalidOptions (72) for a read concern level that change streams do not support."""
    if level not in (None, "majority"):
        raise MongoError(
            Code.INVALID_OPTIONS,
            f'Command aggregate does not support {{ readConcern: {{ level: "{level}", provenance: '
            f'"clientSupplied" }} }} :: caused by :: Aggregation stage {NAME} cannot run with a '
            f"readConcern other than 'majority'. Current readConcern: {level}",
        )


PARSERS: Final = {NAME: _parse}
