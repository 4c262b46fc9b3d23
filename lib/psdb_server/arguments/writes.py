"""The statements of write commands, parsed once for authorization and execution."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from bson.decimal128 import Decimal128

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.limits import WRITE_BATCH_COUNT_MAX
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.describe import text_of
from psdb_query.stages.table import find_stage, stage_name
from psdb_server.arguments.fields import CHECKS, Field, FieldSet
from psdb_server.arguments.namespaces import check_collection_name, split_namespace
from psdb_server.arguments.replacements import PLACEHOLDER, replacement_of
from psdb_wire.frames import Message

if TYPE_CHECKING:
    from psdb_server.dispatch.command import Request


def _limit(value: Any, path: str) -> int:
    """Accept only 0 and 1, since a fraction truncated to 0 would delete every match."""
    number = CHECKS["number"](value, path)
    if type(number) is Decimal128:
        number = number.to_decimal()
    if number not in (0, 1):
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"The limit field in delete objects must be 0 or 1. Got {text_of(value)}",
        )
    return int(number)


DELETE_STATEMENT: Final = FieldSet(
    "delete.deletes",
    (
        Field("q", "object", required=True),
        Field("limit", _limit, required=True),
        Field("collation", "object"),
        Field("hint", "hint"),
    ),
)
UPDATE_STATEMENT: Final = FieldSet(
    "update.updates",
    (
        Field("q", "object", required=True),
        Field("u", "update", required=True),
        Field("c", "object"),
        Field("multi", "bool"),
        Field("upsert", "bool"),
        Field("upsertSupplied", "bool, not null"),
        Field("collation", "object"),
        Field("arrayFilters", "objects"),
        Field("hint", "hint"),
        Field("sort", "object"),
    ),
)
_NAMESPACE: Final = FieldSet(
    "bulkWrite.nsInfo",
    (
        Field("ns", "string", required=True),
        Field("collectionUUID", "uuid"),
        Field("encryptionInformation", "object"),
    ),
)
_INSERT: Final = FieldSet(
    "bulkWrite.ops",
    (Field("insert", "int", required=True), Field("document", "object", required=True)),
)
_UPDATE: Final = FieldSet(
    "bulkWrite.ops",
    (
        Field("update", "int", required=True),
        Field("filter", "object", required=True),
        Field("updateMods", "update", required=True),
        Field("multi", "bool"),
        Field("upsert", "bool"),
        Field("arrayFilters", "objects"),
        Field("hint", "hint"),
        Field("collation", "object"),
        Field("constants", "object"),
        Field("sort", "object"),
        Field("upsertSupplied", "bool, not null"),
    ),
)
_DELETE: Final = FieldSet(
    "bulkWrite.ops",
    (
        Field("delete", "int", required=True),
        Field("filter", "object", required=True),
        Field("multi", "bool"),
        Field("hint", "hint"),
        Field("collation", "object"),
    ),
)
_OPERATIONS: Final = {"delete": _DELETE, "insert": _INSERT, "update": _UPDATE}


def raw_documents(message: Message, field: str) -> list[bytes]:
    """Return the encoded documents of a document sequence, or of an array in the body."""
    for name, documents in message.sequences:
        if name == field:
            return documents
    # Null and undefined, which MongoDB skips, are the valid values that have no bytes.
    array = {name: value for name, _, value in bson_codec.fields(message.body) if value}[field]
    with suppress(MongoError):
        return bson_codec.documents_in(array)
    return [value for _, _, value in bson_codec.fields(array) if value]


@pausable
def update_statements(request: Request) -> list[Document]:
    """Validate the statements of `update`. A large replacement may be a `WideDocument`."""
    statements = [UPDATE_STATEMENT.parse(row) for row in paced(request.args["updates"], 3)]
    for index, statement in enumerate(statements):
        if statement["u"] is PLACEHOLDER:
            raw = request.sequences["updates"][index]
            statements[index] = {**statement, "u": replacement_of(raw)}
    return statements


def check_stages(update: Any) -> None:
    """Raise Location40323 or Location40324 for a malformed or unknown stage of an update.

    As in MongoDB, that fails the whole command instead of one statement.
    """
    if type(update) is not list:
        return
    for stage in update:
        if type(stage) is dict:
            find_stage(stage_name(stage))


class BulkNamespace(NamedTuple):
    db: str
    name: str
    uuid: Any


class BulkWrite(NamedTuple):
    """The validated arguments of `bulkWrite`.

    The first field of each operation is its kind, and has a valid index into `namespaces`.
    """

    operations: list[Document]
    namespaces: list[BulkNamespace]


def bulk_namespaces(request: Request) -> list[BulkNamespace]:
    """Validate `nsInfo`, which is absent once `release_payload` has run."""
    namespaces = []
    for row in map(_NAMESPACE.parse, request.args.get("nsInfo", ())):
        db, name = split_namespace(row["ns"])
        check_collection_name(db, name)
        namespaces.append(BulkNamespace(db, name, row.get("collectionUUID")))
    return namespaces


@pausable
def bulk_write_of(request: Request) -> BulkWrite:
    """Validate the operations and namespaces. A malformed one fails the whole command."""
    operations = [_parse_operation(operation) for operation in paced(request.args["ops"], 3)]
    namespaces = request.once(bulk_namespaces)
    for index in dict.fromkeys(next(iter(operation.values())) for operation in operations):
        if not 0 <= index < len(namespaces):
            raise MongoError(
                Code.BAD_VALUE,
                f"BulkWrite ops entry has an invalid nsInfo index {index}. Expected a value "
                f"between 0 and {len(namespaces) - 1}.",
            )
    return BulkWrite(operations, namespaces)


def _parse_operation(operation: Document) -> Document:
    kind = next(iter(operation), "")
    # An insert in the drivers' form is returned itself. The member recognizes it by identity and
    # stores its original bytes.
    if kind == "insert" and len(operation) == 2 and type(operation[kind]) is int:
        if type(operation.get("document")) is dict:
            return operation
    if kind not in _OPERATIONS:
        raise MongoError(40415, f"BSON field 'bulkWrite.ops.{kind}' is an unknown field.")
    return _OPERATIONS[kind].parse(operation)


def check_batch_size(count: int) -> None:
    """Raise InvalidLength (16) if a write batch is empty or too large."""
    if not 1 <= count <= WRITE_BATCH_COUNT_MAX:
        raise MongoError(
            Code.INVALID_LENGTH,
            f"Write batch sizes must be between 1 and {WRITE_BATCH_COUNT_MAX}. "
            f"Got {count} operations.",
        )
