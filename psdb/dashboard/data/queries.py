"""The query of an API call: its collection, and its filter or pipeline in mongosh notation."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

import bson
from bson.codec_options import CodecOptions, DatetimeConversion
from pymongo import MongoClient
from pymongo.collection import Collection
from pymongo.database import Database
from pymongo.errors import InvalidName

from psdb.dashboard.errors import BadRequestError, WritingQueryError
from psdb.dashboard.sessions import Session
from psdb.notation.parser import Dialect, NotationError, parse
from psdb.transfer.raw_documents import RAW_OPTIONS
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec

QUERY_MS: Final = 10_000
WHOLE_RESULT_MS: Final = 300_000
"""The time limit for reading all results, as a download or a change by filter does."""
_WRITING_STAGES: Final = frozenset({"$merge", "$out"})
_CODEC: Final[CodecOptions[Document]] = CodecOptions(
    datetime_conversion=DatetimeConversion.DATETIME_MS
)


def required_text(request: Document, name: str) -> str:
    value = request.get(name)
    if value is None or value == "":
        raise BadRequestError(f"{name}: a value is required")
    return str(value)


def new_name(request: Document, field: str) -> str:
    """Return a name that is about to be stored. A space at either end would be invisible."""
    name = required_text(request, field)
    if name != name.strip():
        raise BadRequestError(f'{field}: "{name}" begins or ends with a space; remove it')
    return name


def database_of(session: Session, request: Document) -> Database[Document]:
    return database_named(session.monitor.client, required_text(request, "db"))


def database_named(client: MongoClient[Document], name: str) -> Database[Document]:
    return client.get_database(name, codec_options=_CODEC)


def collection_of(session: Session, request: Document) -> Collection[Document]:
    database, name = database_of(session, request), required_text(request, "collection")
    try:
        return database[name]
    except InvalidName:
        raise BadRequestError(
            "the dashboard cannot use a collection name that has a $, two dots in a row, or a dot "
            "at either end, because PyMongo rejects it; renameCollection changes an existing one"
        ) from None


def raw_collection(collection: Collection[Any]) -> Collection[Any]:
    """Return a collection that yields undecoded documents. PyMongo's decoder alters some types."""
    return collection.with_options(codec_options=RAW_OPTIONS)


def exact(value: Any) -> Any:
    """Convert a value from PyMongo's types to those of `psdb_base.documents.values`."""
    return bson_codec.decode(bson.encode({"": value}))[""]


def parse_field(request: Document, name: str, kind: type, empty: Any) -> Any:
    """Parse a form field in shell notation and check its type. Returns `empty` if it is blank."""
    text = str(request.get(name) or "").strip()
    if not text:
        return empty
    try:
        value = parse(text, Dialect.EXISTING_DAYS)
    except NotationError as error:
        raise BadRequestError(f"{name}: {error}") from None
    if not isinstance(value, kind):
        expected = "a list, [ … ]" if kind is list else "a document, { … }"
        raise BadRequestError(f"{name}: expected {expected}")
    return value


def parse_pipeline(request: Document) -> list[Document] | None:
    pipeline: list[Document] | None = parse_field(request, "pipeline", list, None)
    if not all(isinstance(stage, dict) for stage in pipeline or ()):
        raise BadRequestError("pipeline: each stage must be a document, { … }")
    return pipeline


def parse_collation(request: Document) -> Document | None:
    return parse_field(request, "collation", dict, None) or None


def _parse_count(request: Document, name: str, label: str) -> int:
    text = str(request.get(name) or "").strip()
    if not re.fullmatch(r"[0-9]{0,18}", text):
        raise BadRequestError(f"{label}: expected a number of documents, such as 10")
    return int(text or 0)


@dataclass(frozen=True, slots=True)
class Query:
    """A `find` or, if `pipeline` is not None, an aggregation. Only a `find` skips and limits."""

    collection: Collection[Document]
    filter: Document
    sort: Document
    projection: Document
    pipeline: list[Document] | None
    collation: Document | None = None
    skip: int = 0
    limit: int = 0

    @property
    def options(self) -> Document:
        """The options that were given, as fields of a command."""
        options = {"collation": self.collation, "skip": self.skip, "limit": self.limit}
        return {name: value for name, value in options.items() if value}

    @property
    def writes(self) -> bool:
        return any(_WRITING_STAGES & stage.keys() for stage in self.pipeline or ())

    def source_stages(self) -> list[Document]:
        """Return stages that select the query's documents, in any order and unprojected."""
        if self.pipeline is not None:
            return self.pipeline
        stages: Document = {"$match": self.filter}
        if self.skip or self.limit:
            stages |= {"$sort": self.sort, "$skip": self.skip, "$limit": self.limit}
        return [{name: value} for name, value in stages.items() if value]

    def aggregate(self, *stages: Mapping[str, Any]) -> list[Document]:
        """Run further stages on the query's documents."""
        pipeline = [*self.source_stages(), *stages]
        collection = raw_collection(self.collection)
        with collection.aggregate(pipeline, collation=self.collation, maxTimeMS=QUERY_MS) as cursor:
            return [bson_codec.decode(bytes(row.raw)) for row in cursor]

    def count(self) -> int:
        if self.pipeline is None:
            command = {"count": self.collection.name, "query": self.filter, "maxTimeMS": QUERY_MS}
            return int(self.collection.database.command(command | self.options)["n"])
        return sum(int(row["n"]) for row in self.aggregate({"$count": "n"}))

    def results(self, skip: int = 0, limit: int = 0, time_ms: int = QUERY_MS) -> Iterator[bytes]:
        """Yield the BSON of one page of the results. A limit of 0 means all of them."""
        if self.limit:
            if skip >= self.limit:
                return
            limit = min(limit or self.limit, self.limit - skip)
        collection = raw_collection(self.collection)
        cursor: Any
        if self.pipeline is None:
            cursor = collection.find(
                self.filter,
                self.projection or None,
                collation=self.collation,
                skip=self.skip + skip,
                limit=limit,
                sort=list(self.sort.items()) or None,
                max_time_ms=time_ms,
            )
        else:
            paging = [{"$skip": skip}, {"$limit": limit}] if limit else []
            cursor = collection.aggregate(
                [*self.pipeline, *paging], collation=self.collation, maxTimeMS=time_ms
            )
        with cursor:
            yield from (bytes(row.raw) for row in cursor)


def query_of(session: Session, request: Document, *, writes: bool = False) -> Query:
    """Parse a request's query. `$out` and `$merge` need `writes` and a session that may write."""
    pipeline = parse_pipeline(request)
    find = request if pipeline is None else {}
    query = Query(
        collection_of(session, request),
        parse_field(find, "filter", dict, {}),
        parse_field(find, "sort", dict, {}),
        parse_field(find, "projection", dict, {}),
        pipeline,
        parse_collation(request),
        _parse_count(find, "querySkip", "skip"),  # `skip` and `limit` select a page
        _parse_count(find, "queryLimit", "limit"),
    )
    if query.writes and session.write_refusal:
        raise BadRequestError(f"$out and $merge are not allowed: {session.write_refusal}")
    if query.writes and not writes:
        raise WritingQueryError("$out and $merge run only when you press Run on the Documents tab")
    return query
