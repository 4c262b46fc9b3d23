"""The collection methods of mongosh, as the commands that they send.

Options become fields of the command, so the server rejects one that it does not know.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from operator import itemgetter
from typing import Any, Final, NamedTuple

from bson.objectid import ObjectId

from psdb_base.documents.values import Document

_OF_COMMAND: Final = frozenset(
    ("bypassDocumentValidation", "comment", "commitQuorum", "let", "maxTimeMS", "writeConcern")
)
"""The options that belong to a whole command, and not to its statement or index."""
_STAGES: Final = {"limit": "$limit", "projection": "$project", "skip": "$skip", "sort": "$sort"}


class UsageError(ValueError):
    """A shell command was used incorrectly."""


class Call(NamedTuple):
    """A command, and the function that makes its reply a result. Without one, it opens a cursor."""

    command: Document
    result: Callable[[Document], Any] | None = None


def _object(value: Any, meaning: str = "the options") -> Document:
    if type(value) is not dict:
        raise UsageError(f"{meaning} must be a document, such as {{a: 1}}")
    return value


def optional_document(value: Any, meaning: str = "the options") -> Document:
    return {} if value is None else _object(value, meaning)


def _with_part(command: Document, field: str, parts: list[Document], options: Any) -> Document:
    """Return a command with a list of statements or indexes, and each option in its place."""
    own = {
        name: value for name, value in optional_document(options).items() if name not in _OF_COMMAND
    }
    general = {
        name: value for name, value in optional_document(options).items() if name in _OF_COMMAND
    }
    if clash := next((name for name in own if name in ("limit", "multi", "q", "u", "key")), None):
        raise UsageError(f"{clash} is not an option of this method")
    return {**command, field: [part | own for part in parts], **general}


def _first(reply: Document) -> Any:
    return next(iter(reply["cursor"]["firstBatch"]), None)


# Reads


def _find(name: str, query: Any = None, projection: Any = None, options: Any = None) -> Call:
    query = {"_id": query} if type(query) is ObjectId else query
    command = {
        "find": name,
        "filter": optional_document(query, "the filter"),
        **optional_document(options),
    }
    call = Call(command if projection is None else command | {"projection": projection})
    return _option("limit", call, command["limit"]) if "limit" in command else call


def _find_one(name: str, query: Any = None, projection: Any = None, options: Any = None) -> Call:
    command = _find(name, query, projection, options).command
    return Call(command | {"limit": 1, "singleBatch": True}, _first)


def _aggregate(name: str | int, *arguments: Any) -> Call:
    stages, options = list(arguments), {}
    if stages and type(stages[0]) is list and len(stages) <= 2:
        stages, options = stages[0], dict(optional_document([*stages, None][1]))
    cursor = {"batchSize": options.pop("batchSize")} if "batchSize" in options else {}
    command = {"aggregate": name, "pipeline": stages, "cursor": cursor, **options}
    return Call(command, dict if options.get("explain") else None)


def _count_documents(name: str, query: Any = None, options: Any = None) -> Call:
    rest = dict(optional_document(options))
    page = [{f"${option}": rest.pop(option)} for option in ("skip", "limit") if option in rest]
    stages = [{"$match": optional_document(query, "the filter")}, *page, {"$count": "n"}]
    return Call(
        _aggregate(name, stages, rest).command, lambda reply: (_first(reply) or {"n": 0})["n"]
    )


def _count(name: str, query: Any = None, options: Any = None) -> Call:
    return Call(
        {
            "count": name,
            "query": optional_document(query, "the filter"),
            **optional_document(options),
        },
        itemgetter("n"),
    )


def _distinct(name: str, field: Any, query: Any = None, options: Any = None) -> Call:
    command = {"distinct": name, "key": field, "query": optional_document(query, "the filter")}
    return Call(command | optional_document(options), itemgetter("values"))


# Writes


def _insert_many(name: str, documents: Any, options: Any = None) -> Call:
    if type(documents) is not list:
        raise UsageError("insertMany needs an array of documents")
    rows = [{"_id": ObjectId(), **_object(one, "each inserted value")} for one in documents]
    result = {"insertedIds": [row["_id"] for row in rows]}
    return Call({"insert": name, "documents": rows, **optional_document(options)}, lambda _: result)


def _insert_one(name: str, document: Any, options: Any = None) -> Call:
    command = _insert_many(name, [document], options).command
    return Call(command, lambda _: {"insertedId": command["documents"][0]["_id"]})


def _change(change: Any, *, replaces: bool) -> Any:
    """Check a change, because the server takes a forgotten `$set` for a replacement."""
    has_operators = type(change) is list or next(iter(_object(change, "the change")), "")[:1] == "$"
    if has_operators == replaces:
        raise UsageError(
            "a replacement cannot have operators"
            if replaces
            else "an update needs operators, as in {$set: {a: 1}}"
        )
    return change


def _update(
    multi: bool, replaces: bool, name: str, query: Any, change: Any, options: Any = None
) -> Call:
    def counts(reply: Document) -> Document:
        upserted = {"upsertedId": reply["upserted"][0]["_id"]} if "upserted" in reply else {}
        return {
            "matchedCount": reply["n"] - len(upserted),
            "modifiedCount": reply["nModified"],
            **upserted,
        }

    statement = {
        "q": _object(query, "the filter"),
        "u": _change(change, replaces=replaces),
        "multi": multi,
    }
    return Call(_with_part({"update": name}, "updates", [statement], options), counts)


def _delete(limit: int, name: str, query: Any, options: Any = None) -> Call:
    statement = {"q": _object(query, "the filter"), "limit": limit}
    command = _with_part({"delete": name}, "deletes", [statement], options)
    return Call(command, lambda reply: {"deletedCount": reply["n"]})


def _legacy_update(name: str, query: Any, change: Any, options: Any = None) -> Call:
    rest = dict(optional_document(options))
    method = "updateMany" if rest.pop("multi", False) else "updateOne"
    return METHODS[method](name, query, change, rest)


def _remove(name: str, query: Any, options: Any = None) -> Call:
    rest = {"justOne": options} if type(options) is bool else dict(optional_document(options))
    return _delete(1 if rest.pop("justOne", False) else 0, name, query, rest)


def _modify(name: str, query: Any, action: Document, options: Any) -> Call:
    renamed = {"projection": "fields", "returnNewDocument": "new"}
    rest = {
        renamed.get(option, option): value for option, value in optional_document(options).items()
    }
    if "returnDocument" in rest:
        if rest["returnDocument"] not in ("after", "before"):
            raise UsageError('returnDocument must be "before" or "after"')
        rest["new"] = rest.pop("returnDocument") == "after"
    command = {"findAndModify": name, "query": _object(query, "the filter"), **rest, **action}
    return Call(command, itemgetter("value"))


def _find_and_change(
    replaces: bool, name: str, query: Any, change: Any, options: Any = None
) -> Call:
    return _modify(name, query, {"update": _change(change, replaces=replaces)}, options)


# Indexes


def _index_name(key: Document) -> str:
    return "_".join(f"{path}_{kind}".removesuffix(".0") for path, kind in key.items())


def _create_indexes(name: str, patterns: Any, options: Any = None) -> Call:
    if type(patterns) is not list:
        raise UsageError("createIndexes needs an array of key patterns")
    indexes = [{"key": key, "name": _index_name(_object(key, "the key"))} for key in patterns]
    command = _with_part({"createIndexes": name}, "indexes", indexes, options)
    return Call(command, lambda _: [index["name"] for index in command["indexes"]])


def _create_index(name: str, key: Any, options: Any = None) -> Call:
    command = _create_indexes(name, [key], options).command
    return Call(command, lambda _: command["indexes"][0]["name"])


def _drop_index(name: str, index: Any) -> Call:
    if index == "*":
        raise UsageError("dropIndex drops one index; to drop all, use dropIndexes()")
    return Call({"dropIndexes": name, "index": index}, dict)


def _hide(hidden: bool, name: str, index: Any) -> Call:
    return Call(
        {
            "collMod": name,
            "index": {"name" if type(index) is str else "keyPattern": index, "hidden": hidden},
        },
        dict,
    )


METHODS: Final[dict[str, Callable[..., Call]]] = {
    "aggregate": _aggregate,
    "count": _count,
    "countDocuments": _count_documents,
    "createIndex": _create_index,
    "createIndexes": _create_indexes,
    "deleteMany": partial(_delete, 0),
    "deleteOne": partial(_delete, 1),
    "distinct": _distinct,
    "drop": lambda name: Call({"drop": name}, lambda _: True),
    "dropIndex": _drop_index,
    "dropIndexes": lambda name, indexes="*": Call({"dropIndexes": name, "index": indexes}, dict),
    "estimatedDocumentCount": lambda name, options=None: _count(name, None, options),
    "find": _find,
    "findAndModify": lambda name, spec: _modify(name, _object(spec).get("query"), {}, spec),
    "findOne": _find_one,
    "findOneAndDelete": lambda name, query, options=None: _modify(
        name, query, {"remove": True}, options
    ),
    "findOneAndReplace": partial(_find_and_change, True),
    "findOneAndUpdate": partial(_find_and_change, False),
    "getIndexes": lambda name: Call({"listIndexes": name}),
    "hideIndex": partial(_hide, True),
    "insert": lambda name, documents, options=None: _insert_many(
        name, documents if type(documents) is list else [documents], options
    ),
    "insertMany": _insert_many,
    "insertOne": _insert_one,
    "remove": _remove,
    "replaceOne": partial(_update, False, True),
    "stats": lambda name: Call({"collStats": name}, dict),
    "unhideIndex": partial(_hide, False),
    "update": _legacy_update,
    "updateMany": partial(_update, True, False),
    "updateOne": partial(_update, False, False),
}
"""Each function takes the name of the collection, and then the method's arguments."""
METHOD_NAMES: Final = sorted([*METHODS, "bulkWrite", "explain", "renameCollection"])


def rename_collection(db: str, name: str, target: Any, drop_target: Any = False) -> Call:
    """Unlike the commands of `METHODS`, this one runs on `admin` and has full namespaces."""
    if type(target) is not str or type(drop_target) is not bool:
        raise UsageError("renameCollection needs a name, and optionally true to drop the target")
    command = {"renameCollection": f"{db}.{name}", "to": f"{db}.{target}"}
    return Call({**command, "dropTarget": drop_target}, dict)


def _run_command(command: Any) -> Call:
    if not command:
        raise UsageError("expected a command, such as {ping: 1}")
    return Call({command: 1} if type(command) is str else _object(command, "the command"), dict)


DATABASE_METHODS: Final[dict[str, Callable[..., Call]]] = {
    "adminCommand": _run_command,
    "aggregate": partial(_aggregate, 1),
    "createCollection": lambda name, options=None: Call(
        {"create": name, **optional_document(options)}, dict
    ),
    "dropDatabase": lambda: _run_command("dropDatabase"),
    "getCollectionInfos": lambda query=None: Call(
        {"listCollections": 1, "filter": optional_document(query, "the filter")}
    ),
    "hello": lambda: _run_command("hello"),
    "runCommand": _run_command,
    "serverStatus": lambda: _run_command("serverStatus"),
    "stats": lambda: _run_command("dbStats"),
    "version": lambda: Call({"buildInfo": 1}, itemgetter("version")),
}


# Cursors


def _option(field: str, call: Call, value: Any) -> Call:
    command = call.command
    if "aggregate" in command and field in _STAGES:
        return Call(command | {"pipeline": [*command["pipeline"], {_STAGES[field]: value}]})
    if "aggregate" in command and field == "batchSize":
        return Call(command | {"cursor": {field: value}})
    if field == "limit" and isinstance(value, int | float) and value < 0:
        # The server rejects a negative limit, which drivers translate to a single batch.
        return Call(command | {"limit": -value, "singleBatch": True})
    return Call(command | {field: value})


def _count_of(call: Call) -> Call:
    if "find" not in (command := call.command):
        raise UsageError("count() applies to find(); in a pipeline, use $count")
    options = {
        name: command[name]
        for name in ("collation", "hint", "limit", "maxTimeMS", "skip")
        if name in command
    }
    return _count(command["find"], command["filter"], options)


def explained(call: Call, verbosity: Any = False) -> Call:
    if type(verbosity) is bool:
        verbosity = "allPlansExecution" if verbosity else "queryPlanner"
    return Call({"explain": call.command, "verbosity": verbosity}, dict)


CURSOR_METHODS: Final[dict[str, Callable[..., Call]]] = {
    **{
        field: partial(_option, field)
        for field in (
            "batchSize",
            "collation",
            "comment",
            "hint",
            "limit",
            "maxTimeMS",
            "projection",
            "skip",
            "sort",
        )
    },
    "allowDiskUse": lambda call, allow=True: _option("allowDiskUse", call, allow),
    **dict.fromkeys(("count", "itcount", "size"), _count_of),
    "explain": explained,
    "pretty": lambda call: call,
    "toArray": lambda call: call,
}
"""Each function takes the call that opens the cursor. The last two change only the output."""
