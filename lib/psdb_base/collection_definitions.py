"""Collection definitions: what a copy between two servers includes, and when it is equal.

A definition is the options, indexes and search indexes of a collection or view. `psdb sync`,
its `verify` action and `movePrimary` to another engine all use these rules. Definitions are
compared in full after normalization, so an unknown option still counts as a difference.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any, Final

from bson.int64 import Int64
from bson.timestamp import Timestamp
from msgspec import Struct
from msgspec.structs import replace

from psdb_base import index_options
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code

INTERNAL_DATABASES: Final = frozenset({"admin", "config", "local"})
STORED_FUNCTIONS: Final = "system.js"
NO_SEARCH_CODES: Final = frozenset(
    {
        Code.COMMAND_NOT_FOUND,
        Code.COMMAND_NOT_SUPPORTED,
        Code.NOT_IMPLEMENTED,
        Code.SEARCH_NOT_ENABLED,
        Code.UNAUTHORIZED,
        303,  # a feature that Amazon DocumentDB lacks
        40324,  # an unknown stage
        6047401,  # a stage that only Atlas allows
    }
)
"""The errors of `list_search_command` on a server whose search indexes cannot be listed."""

_SEARCH_COMMANDS: Final = ("createSearchIndexes", "dropSearchIndex", "updateSearchIndex")
_INT32_MAX: Final = 2**31 - 1
_CAPPED_BYTES_MAX: Final = Int64(2**50)
_OPTION_DEFAULTS: Final[Document] = {
    "capped": False,
    "changeStreamPreAndPostImages": {"enabled": False},
    "max": 0,
    "validationAction": "error",
    "validationLevel": "strict",
    "validator": {},
}
"""Option values that mean the same as omitting the option."""
_COLLMOD_FIELDS: Final = {
    "changeStreamPreAndPostImages": "changeStreamPreAndPostImages",
    "expireAfterSeconds": "expireAfterSeconds",
    "max": "cappedMax",
    "size": "cappedSize",
    "validationAction": "validationAction",
    "validationLevel": "validationLevel",
    "validator": "validator",
}
"""The `collMod` field for each option that can be changed in place."""
_ORDERED_FIELDS: Final = frozenset({"key", "partialFilterExpression", "pipeline", "validator"})
"""Options in which the order of fields is significant."""


class Definition(Struct, frozen=True):
    """The definition of a collection, time-series collection or view.

    Attributes:
        name: The name within its database.
        options: The options, as `create` accepts them.
        indexes: The specifications of the secondary indexes, by name.
        search_indexes: The `type` and `definition` of each search index, by name. None if the
            server does not list search indexes.
    """

    name: str
    options: Document
    indexes: dict[str, Document]
    search_indexes: dict[str, Document] | None = None

    @property
    def is_view(self) -> bool:
        return "viewOn" in self.options

    @property
    def is_capped(self) -> bool:
        return bool(self.options.get("capped"))

    @property
    def is_time_series(self) -> bool:
        return "timeseries" in self.options

    @property
    def has_change_events(self) -> bool:
        """Whether change streams report writes to its documents on every engine."""
        return not (self.is_view or self.is_time_series or self.name == STORED_FUNCTIONS)

    @property
    def has_expiry(self) -> bool:
        return any("expireAfterSeconds" in spec for spec in (self.options, *self.indexes.values()))


def is_copied(row: Document) -> bool:
    """Return whether a row of `listCollections` is user data.

    A temporary collection, such as that of a running `$out`, is copied once it has its final name.
    """
    name: str = row["name"]
    is_system = name.startswith("system.") and name != STORED_FUNCTIONS
    return not is_system and not row.get("options", {}).get("temp")


def from_listing(row: Document, index_specs: Iterable[Document]) -> Definition:
    """Build a definition from a row of `listCollections` and the result of `listIndexes`."""
    indexes = {
        spec["name"]: _portable_index(spec)
        for spec in index_specs
        if spec["name"] != "_id_" and not spec.get("clustered")  # `create` builds these
    }
    return Definition(row["name"], _portable_collation(row.get("options", {})), indexes)


def list_search_command(definition: Definition) -> Document | None:
    """Return the command that lists a collection's search indexes, if it can have any."""
    if definition.is_view or definition.is_time_series:
        return None
    return {"aggregate": definition.name, "pipeline": [{"$listSearchIndexes": {}}], "cursor": {}}


def with_search_indexes(definition: Definition, rows: Iterable[Document]) -> Definition:
    """Add the result of `list_search_command` to a definition."""
    indexes = {}
    for row in rows:
        if row.get("status") not in ("DELETING", "DOES_NOT_EXIST"):
            given = row["latestDefinition"]
            if given.get("numPartitions") == 1:  # the default, which some servers add
                given = _without(given, "numPartitions")
            indexes[row["name"]] = {"type": row.get("type", "search"), "definition": given}
    return replace(definition, search_indexes=indexes)


def _portable_index(spec: Document) -> Document:
    portable = {
        name: value for name, value in spec.items() if name not in index_options.NOT_PORTABLE
    }
    # Version 3 is the default before MongoDB 8.3 and version 4 since. Each server uses its own.
    if portable.get("2dsphereIndexVersion") in (3, 4):
        del portable["2dsphereIndexVersion"]
    for flag in index_options.FLAGS:
        if portable.pop(flag, False):
            portable[flag] = True
    if "unique" in portable:  # PSDB 0.1.0 could set both, which MongoDB never does
        portable.pop("prepareUnique", None)
    return _portable_collation(portable)


def _portable_collation(options: Document) -> Document:
    """Remove the collation's ICU version, which depends on how a server was built."""
    if "collation" not in options:
        return options
    return {**options, "collation": _without(options["collation"], "version")}


# Equality


def differences(source: Definition, target: Definition) -> list[str]:
    """Describe each difference between two definitions. An empty list means that they are equal."""
    found = _describe("option", _normalized_options(source), _normalized_options(target))
    found += _index_differences("index", source.indexes, target.indexes)
    if source.search_indexes is not None:
        present = target.search_indexes or {}
        found += _index_differences("search index", source.search_indexes, present)
    return found


def _index_differences(
    kind: str, source: dict[str, Document], target: dict[str, Document]
) -> list[str]:
    found = []
    for name in sorted(source.keys() | target.keys()):
        if name not in target:
            found.append(f"{kind} {name} is missing on the target")
        elif name not in source:
            found.append(f"{kind} {name} exists only on the target")
        else:
            found += _describe(f"{kind} {name}:", source[name], target[name])
    return found


def comparable_document(definition: Definition, raw: bytes) -> bytes:
    """Return bytes that are equal for two copies of a document.

    Documents are compared byte for byte. The exception is a time-series measurement, because
    MongoDB reorders its top-level fields and the fields of its metadata.
    """
    if not definition.is_time_series:
        return raw
    meta_field = definition.options["timeseries"].get("metaField")
    fields = sorted(bson_codec.decode(raw).items())
    return bson_codec.encode(
        {name: _sort_fields(value) if name == meta_field else value for name, value in fields}
    )


def _normalized_options(definition: Definition) -> Document:
    options = {
        name: value
        for name, value in definition.options.items()
        if name not in _OPTION_DEFAULTS or value != _OPTION_DEFAULTS[name]
    }
    if options.get("max") == _INT32_MAX:  # how `cappedMax: 0` is listed
        del options["max"]
    if isinstance(clustered := options.get("clusteredIndex"), dict):
        options["clusteredIndex"] = _portable_index(clustered)
    return options


def changed_fields(source: Document, target: Document) -> list[str]:
    """Return the fields in which two sets of options, or two index specifications, differ."""

    def comparable(document: Document, name: str) -> bytes | None:
        if name not in document:
            return None
        value = document[name]
        return order.key(value if name in _ORDERED_FIELDS else _sort_fields(value))

    names = sorted(source.keys() | target.keys())
    return [name for name in names if comparable(source, name) != comparable(target, name)]


def _describe(subject: str, source: Document, target: Document) -> list[str]:
    def text(document: Document, name: str) -> str:
        return json.dumps(document[name], default=repr) if name in document else "not set"

    return [
        f"{subject} {name} is {text(source, name)} on the source and {text(target, name)} on the "
        "target"
        for name in changed_fields(source, target)
    ]


def _sort_fields(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {name: _sort_fields(value[name]) for name in sorted(value)}
    if isinstance(value, list):
        return [_sort_fields(element) for element in value]
    return value


# Commands that reproduce a definition


def create_command(definition: Definition) -> Document:
    """Return the command that creates a collection or view. `alter_commands` adds the indexes."""
    return {"create": definition.name, **definition.options}


def can_alter(source: Definition, target: Definition) -> bool:
    """Return whether `alter_commands` can make the target equal. If not, it must be recreated."""
    changed = changed_fields(_normalized_options(source), _normalized_options(target))
    return all(name in _COLLMOD_FIELDS for name in changed)


def alter_commands(source: Definition, target: Definition) -> list[Document]:
    """Return the commands that make the target's definition equal to the source's."""
    collection, options = source.name, _normalized_options(source)
    unset = {**_OPTION_DEFAULTS, "expireAfterSeconds": "off"}
    changes = {
        _COLLMOD_FIELDS[name]: options.get(name, unset.get(name))
        for name in changed_fields(options, _normalized_options(target))
    }
    commands: list[Document] = [{"collMod": collection, **changes}] if changes else []
    kept = set()
    for name, present in target.indexes.items():
        index_changes = _index_changes(source.indexes.get(name), present)
        if index_changes is None:
            commands.append({"dropIndexes": collection, "index": name})
            continue
        kept.add(name)
        commands += [  # `prepareUnique` cannot be combined with another change
            {"collMod": collection, "index": {"name": name, field: value}}
            for field, value in index_changes.items()
        ]
    # `listIndexes` omits the simple collation, but `createIndexes` would apply the collection's.
    simple = {"collation": {"locale": "simple"}} if "collation" in options else {}
    commands += [
        {"createIndexes": collection, "indexes": [simple | spec]}
        for name, spec in source.indexes.items()
        if name not in kept
    ]
    return commands + _search_commands(source, target)


def _search_commands(source: Definition, target: Definition) -> list[Document]:
    if source.search_indexes is None:
        return []
    missing, commands = dict(source.search_indexes), []
    for name, present in (target.search_indexes or {}).items():
        if name not in missing or missing[name]["type"] != present["type"]:
            commands.append({"dropSearchIndex": source.name, "name": name})
        elif changed_fields(wanted := missing.pop(name), present):
            change: Document = {"name": name, "definition": wanted["definition"]}
            commands.append({"updateSearchIndex": source.name, **change})
    return commands + [
        {"createSearchIndexes": source.name, "indexes": [{"name": name, **index}]}
        for name, index in missing.items()
    ]


def durable(command: Document) -> Document:
    """Add the write concern `majority` to a command, unless it supports none."""
    if next(iter(command)) in _SEARCH_COMMANDS:
        return command
    return {**command, "writeConcern": {"w": "majority"}}


def _index_changes(source: Document | None, target: Document) -> Document | None:
    """Return the `collMod` changes that make an index equal, or None if it must be dropped."""
    if source is None:
        return None
    changes = {}
    for field in changed_fields(source, target):
        if field in index_options.MUTABLE_FLAGS:
            changes[field] = field in source
        elif field in index_options.MUTABLE and field in source and field in target:
            changes[field] = source[field]
        else:
            return None
    return changes


def while_copying(definition: Definition) -> Definition:
    """Return the definition that the target has until the switch.

    Expiry is suspended, because the target must not delete a document that the source may keep: the
    source's TTL can still be raised or removed. `prepareUnique` is postponed, because it would
    reject duplicates that the source already holds.
    """
    options = _without(definition.options, "expireAfterSeconds")
    indexes = {name: _without(spec, "prepareUnique") for name, spec in definition.indexes.items()}
    for spec in indexes.values():
        if "expireAfterSeconds" in spec:
            spec["expireAfterSeconds"] = _INT32_MAX
    return replace(definition, options=options, indexes=indexes)


def exceeds_limits(definition: Definition, statistics: Document) -> bool:
    """Return whether a capped collection, according to `collStats`, holds more than its limits.

    That is the case from lowering a limit until the next insert. A copy of such a collection must
    be loaded `without_eviction`.
    """
    count_max = definition.options.get("max") or _INT32_MAX
    return bool(statistics["count"] > count_max or statistics["size"] > definition.options["size"])


def without_eviction(definition: Definition) -> Definition:
    """Return a capped collection's definition with its limits lifted."""
    options = {**_without(definition.options, "max"), "size": _CAPPED_BYTES_MAX}
    return replace(definition, options=options)


def _without(document: Document, field: str) -> Document:
    return {name: value for name, value in document.items() if name != field}


def write_options(documents: Iterable[bytes | Document]) -> Document:
    """Return the options with which an `insert` or `update` stores these documents unchanged.

    Servers replace a top-level `Timestamp(0, 0)` with the current time. The option that prevents
    this is sent only when needed, because older servers reject it.
    """
    return {"bypassEmptyTsReplacement": True} if any(map(_has_empty_timestamp, documents)) else {}


def _has_empty_timestamp(document: bytes | Document) -> bool:
    if isinstance(document, dict):
        return Timestamp(0, 0) in document.values()
    return bytes(9) in document and any(  # the name's terminator and eight zero bytes
        kind == 0x11 and value == bytes(8) for _, kind, value in bson_codec.fields(document)
    )
