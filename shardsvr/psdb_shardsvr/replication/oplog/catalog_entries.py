"""Conversion of catalog changes to the entries of MongoDB's oplog."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import blake2b
from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary
from bson.int64 import Int64

from psdb_base import index_options
from psdb_base.documents.values import Document
from psdb_store.log.entry import Effect
from psdb_store.records.catalog import ID_INDEX_SPEC
from psdb_world.ports import as_version_4

VIEWS: Final = "system.views"
_LONGS: Final = ("cappedMax", "cappedSize", "expireAfterSeconds")
"""The options of `collMod` that are logged as longs, which `mongorestore` relies on."""
_LAST: Final = ("validator", "validationLevel", "validationAction")


def note(message: str, **more: Any) -> Document:
    return {"op": "n", "ns": "", "o": {"msg": message, **more}}


def command(effect: Effect, shown: Document) -> Document:
    """Return a catalog change as an oplog entry, which starts with the fields in `shown`."""
    change: Any = effect.document
    verb, db = next(iter(change)), effect.ns.partition(".")[0]
    if verb == "membership":
        return note("Reconfig set", version=change["membership"]["version"])
    shape = _COMMANDS.get(verb)
    if shape is None:  # MongoDB has no equivalent
        return note(verb)
    if change.get("search"):  # MongoDB's search indexes are not in the oplog
        return note("search indexes changed")
    if change.get("view") or "viewOn" in change.get("options", ()):
        views = f"{db}.{VIEWS}"
        return shown | {"ns": views, "ui": _derived_uuid(views)} | _view(effect.ns, verb, change)
    if verb == "dropDatabase":
        del shown["ui"]
    return shown | {"ns": f"{db}.$cmd"} | shape(change, effect.uuid)


def index_build(entry: Document, time: int) -> list[Document]:
    """Return a `createIndexes` entry as the start and the commit of a build over documents."""
    spec = dict(entry["o"])
    name = spec.pop("createIndexes")
    build = {"indexBuildUUID": _derived_uuid(f"{entry['ns']}.{name}.{time}"), "indexes": [spec]}
    return [
        {**entry, "o": {verb: name, **build}} for verb in ("startIndexBuild", "commitIndexBuild")
    ]


def first_view(entry: Document) -> list[Document]:
    """Precede a database's first view with `system.views`, which a replay on MongoDB needs."""
    ns, change = (
        entry["ns"].removesuffix(VIEWS) + "$cmd",
        {"create": VIEWS, "idIndex": ID_INDEX_SPEC},
    )
    shared = {name: value for name, value in entry.items() if name != "o2"}
    return [shared | {"op": "c", "ns": ns, "o": change}, entry]


def state_before(uuid: bytes, change: Document, requested: Document) -> Document:
    """Return the options that a `collMod` replaced. `requested` is the client's request."""
    before = change["before"]
    options = change["options"] if "index" in change else before
    last = {name: options[name] for name in _LAST if name in options}
    first = {name: value for name, value in options.items() if name not in _LAST}
    state: Document = {"collectionOptions": {"uuid": Binary(uuid, UUID_SUBTYPE), **first, **last}}
    if "index" in change:
        state["indexOptions"] = {
            name: before.get(name, False) for name in requested if name in index_options.MUTABLE
        }
    return state


def dropped_count(change: Document) -> Document:
    """Return the `o2` field of a drop. Version 0.1.0 did not log the count."""
    return {"o2": {"numRecords": change["count"]}} if "count" in change else {}


def _derived_uuid(name: str) -> Binary:
    """Return an identifier, the same on every member, for something that PSDB does not store."""
    return Binary(as_version_4(blake2b(name.encode(), digest_size=16).digest()), UUID_SUBTYPE)


def _view(ns: str, verb: str, change: Document) -> Document:
    """Return the change of a view as a write to `system.views`."""
    if verb == "drop":
        return {"op": "d", "o": {"_id": ns}}
    op = "i" if verb == "create" else "u"
    return {"op": op, "o": {"_id": ns, **change["options"]}, "o2": {"_id": ns}}


def _create(change: Document, _uuid: bytes) -> Document:
    shown: Document = {"create": change["create"], **change["options"]}
    if "idIndex" in change:
        shown["idIndex"] = change["idIndex"]
    return {"o": shown}


def _create_index(change: Document, _uuid: bytes) -> Document:
    return {"o": {"createIndexes": change["createIndexes"], **change["spec"]}}


def _modify(change: Document, uuid: bytes) -> Document:
    of_index = "index" in change
    requested: Any = change.get("asked", change["spec" if of_index else "options"])
    requested = {
        name: Int64(value) if name in _LONGS and type(value) in (int, float) else value
        for name, value in requested.items()
    }
    shown: Document = {
        "o": {"collMod": change["collMod"], **({"index": requested} if of_index else requested)}
    }
    if "before" in change:
        state = state_before(uuid, change, requested)
        shown["o2"] = {f"{name}_old": options for name, options in state.items()}
    return shown


def _drop(change: Document, _uuid: bytes) -> Document:
    return {"o": {"drop": change["drop"]}, **dropped_count(change)}


def _drop_database(_change: Document, _uuid: bytes) -> Document:
    return {"o": {"dropDatabase": 1}}


def _drop_index(change: Document, _uuid: bytes) -> Document:
    shown = {"dropIndexes": change["dropIndexes"], "index": change["index"]}
    return {"o": shown, "o2": change["spec"]} if "spec" in change else {"o": shown}


def _rename(change: Document, _uuid: bytes) -> Document:
    names = {name: change[name] for name in ("renameCollection", "to")}
    shown: Document = {"o": {**names, "stayTemp": False}}
    if "uuid" in change:  # in another database it has a new UUID, which the later entries use
        shown["o2"] = {"uuid": Binary(change["uuid"], UUID_SUBTYPE)}
    return shown


_COMMANDS: Final[dict[str, Callable[[Document, bytes], Document]]] = {
    "collMod": _modify,
    "create": _create,
    "createIndexes": _create_index,
    "drop": _drop,
    "dropDatabase": _drop_database,
    "dropIndexes": _drop_index,
    "renameCollection": _rename,
}
