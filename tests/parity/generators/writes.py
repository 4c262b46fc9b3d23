"""Writes, each followed by a read of the whole collection. Some meet validators and unique keys."""

from __future__ import annotations

from msgspec.structs import replace

from parity.generators import datasets
from parity.generators.filters import comparison
from parity.generators.grammar import Constant, Repeat, Weighted
from psdb.compat.cases import DATABASE, Effect, Leeway, Step

NEW_ID = Constant(20, 21, 22)
NUMERIC_PATH = Weighted((9, ("i", "n", "n", "o.x", "a.0", "q", "r.0.x", "a.$[]")), (1, "~path"))
OFFSET = Constant(-9, -3, -2, -1, 0, 1, 2, 3, 9)
PUSH = {
    "$each": [Repeat("~nested", 0, 3)],
    "...": Repeat(({"$position": OFFSET}, {"$slice": OFFSET}, {"$sort": (1, -1, {"x": 1})}), 0, 3),
}
OPERATORS = Weighted(
    (4, {"$set": ({"i": "~int"}, {"s": "~string"}, {"n": "~number"}, {"o.y": "~string"})}),
    (4, {"$set": {"...": Repeat({"~targetPath": "~value"}, 1, 2)}}),
    (2, {"$unset": {"~targetPath": ""}}),
    (4, ({"$inc": {"~numericPath": "~number"}}, {"$mul": {"~numericPath": "~number"}})),
    (2, ({"$min": {"~targetPath": "~scalar"}}, {"$max": {"~targetPath": "~value"}})),
    (1, {"$rename": {"~renamedPath": "~renamedPath"}}),
    (4, {"$push": {"~listPath": ("~nested", PUSH, PUSH, PUSH)}}),
    (2, {"$addToSet": {"~listPath": ("~number", "~nested", {"$each": [Repeat("~int", 0, 3)]})}}),
    (1, {"$pop": {"~listPath": "~direction"}}),
    (
        2,
        {"$pull": ({"a": ("~int", comparison("~int"))}, {"r": "~elementFilter"}, {"v": "~nested"})},
    ),
    (1, {"$pullAll": {"~listPath": [Repeat(("~int", "~nested"), 0, 3)]}}),
    (1, {"$bit": {"~numericPath": ({"and": "~int"}, {"or": "~long"}, {"xor": "~int"})}}),
    (1, {"$setOnInsert": {"~targetPath": "~value"}}),
    (0.3, ({"$inc": {"i": "~scalar"}}, {"$pop": {"a": "~scalar"}}, {"$set": "~scalar"})),
    (0.3, {"$set": ({"_id": "~id"}, {"": 1}, {"o..x": 1}, {"o.$x": 1}, {"a.$": 1}, {"a.$[e]": 1})}),
)
UPDATE_STAGES = (
    {"$set": {"...": Repeat({"~computedPath": "~anyExpression"}, 1, 2)}},
    {"$set": ({"i": "~intExpression"}, {"s": "~stringExpression"})},
    {"$unset": ("~renamedPath", ["a", "r.x"])},
    {"$project": {"k": 1, "i": 1, "o": 1, "e": "~anyExpression"}},
    {"$replaceWith": {"$mergeObjects": ["$$ROOT", "~objectExpression"]}},
)
ARRAY_UPDATES = (
    {"u": {"$inc": {"a.$[e]": "~int"}}, "arrayFilters": [{"e": comparison("~int")}]},
    {"u": {"$set": {"r.$[e].y": "~value"}}, "arrayFilters": [{"e.x": comparison("~int")}]},
    {"u": {"$unset": {"v.$[e]": 1}}, "arrayFilters": [{"e": "~condition"}]},
    {"u": {"$push": {"r.$[e].z": "~int"}}, "arrayFilters": [{"e.z": {"$type": "array"}}]},
)
POSITIONAL_UPDATES = (
    {"q": {"a": comparison("~int")}, "u": ({"$set": {"a.$": "~value"}}, {"$inc": {"a.$": 1}})},
    {"q": {"r.x": comparison("~int")}, "u": {"$set": {"r.$.y": "~string"}}},
    {"q": {"r": {"$elemMatch": "~elementFilter"}}, "u": {"$unset": {"r.$.x": 1}}},
)
MODIFICATION = Weighted(
    (12, {"u": "~update"}), (3, {"u": [Repeat(UPDATE_STAGES, 1, 2)]}), (2, ARRAY_UPDATES)
)
RULES = {
    "update": Weighted((3, OPERATORS), (1, {"...": Repeat(OPERATORS, 2, 3)})),
    "numericPath": NUMERIC_PATH,
    "targetPath": Weighted(
        (6, ("v", "w", "q", "q.x", "o.z", "o.q.x", "a.1", "a.6", "r.0.z", "r.$[].z")), (3, "~path")
    ),
    "listPath": Weighted((8, ("a", "a", "r", "q", "o.q")), (2, ("v", "r.0.z", "r.$[].z"))),
    "renamedPath": ("v", "w", "q", "s", "o.y", "o.z", "q.x", "v.x", "r.0.y", "n"),
}


def collections(source, sharded):
    return (datasets.collection(source, "c", 9, sharded=sharded),)


def constrained_collections(source, sharded):
    """Return a collection with a validator, unique indexes, or both."""
    validator = ({"$jsonSchema": "~documentSchema"}, "~clause")
    options = {"validator": validator, "validationLevel?": "moderate"}
    options = source.expand(Weighted((2, options), (1, {})))
    collection = datasets.collection(source, "c", 9, sharded=sharded, options=options)
    if options and source.chance(0.6):
        return (collection,)
    shard_key = collection.shard_key
    paths = [*shard_key, *source.expand((["i"], ["s"], ["n"], ["a"], ["o.x", "b"], ["r.x"]))]
    unique = {"key": dict.fromkeys(paths, 1), "name": "unique", "unique": True}
    unique |= source.expand(({}, {"sparse": True}, {"partialFilterExpression": {"b": True}}))
    documents = _without_duplicates(collection.documents, paths[-1].partition(".")[0])
    return (replace(collection, indexes=[unique], documents=documents),)


def _without_duplicates(documents, field):
    """Give one field a different value in each document."""
    makers = {
        "s": lambda n: "ab"[: n % 3] + "z" * (n // 3),
        "a": lambda n: [n, n + 10],
        "r": lambda n: [{"x": n}],
        "b": lambda n: n,
    }
    return [each | {field: makers.get(field, int)(each["_id"])} for each in documents]


def by_key(source, collection):
    """Return a filter for at most one document, usually with its shard key."""
    document = source.random.choice(collection.documents)
    if not collection.shard_key or source.chance(0.3):
        return {"_id": source.expand("~id")}
    shard_key = {
        path: (document.get("o") or {}).get("x") if path == "o.x" else document.get(path)
        for path in collection.shard_key
    }
    return shard_key | {"_id": document["_id"]}


def update_statement(source, collection):
    def one(source):
        return by_key(source, collection)

    # The new document gets its `_id` from the filter, so that it is the same on both servers.
    absent = {"_id": NEW_ID, "k": "~int", "...": Weighted((2, {}), (1, "~predicate"))}
    return source.expand(
        Weighted(
            (6, {"q": one, "...": MODIFICATION, "upsert?": True}),
            (6, {"q": "~filter", "...": MODIFICATION, "multi": True}),
            (2, {"q": "~filter", "...": MODIFICATION, "sort": "~sort"}),
            (2, {"...": POSITIONAL_UPDATES, "multi": True}),
            (2, {"q": one, "u": "~document", "upsert?": True}),
            (3, {"q": _with_new_id(absent), "...": MODIFICATION, "upsert": True, "multi?": True}),
        )
    )


def _with_new_id(template):
    return lambda source: source.expand(template) | {"_id": source.expand(NEW_ID)}


def find_and_modify(source, collection):
    statement = update_statement(source, collection)
    command = {"findAndModify": "c", "query": statement["q"]}
    if "sort" in statement or ("multi" in statement and "upsert" not in statement):
        command["sort"] = source.expand("~sort")
    if source.chance(0.2):
        return command | source.expand({"remove": True, "fields?": "~projection"})
    command["update"] = statement["u"]
    command |= {name: statement[name] for name in ("upsert", "arrayFilters") if name in statement}
    return command | source.expand({"new": "~bool", "fields?": "~projection"})


def write_command(source, collection):
    def update(source):
        return update_statement(source, collection)

    def one(source):
        return by_key(source, collection)

    def bulk_update(source):
        names = {"q": "filter", "u": "updateMods"}
        return {"update": 0} | {names.get(k, k): v for k, v in update(source).items()}

    # Uniqueness of `_id` is enforced by each shard alone, unless it is the shard key.
    duplicates = not collection.shard_key or "_id" in collection.shard_key
    new_id = Weighted((8, NEW_ID), (duplicates, "~id"), (1, ("~string", "~date", {"x": "~int"})))
    new = {"_id": new_id, "...": "~document"}
    delete = ({"q": one, "limit": 1}, {"q": "~filter", "limit": 0})
    operation = ({"insert": 0, "document": new}, bulk_update, {"delete": 0, "filter": one})
    # A router runs the statements of an unordered batch concurrently.
    unordered = {} if collection.shard_key else {"ordered?": False}
    bulk = {"ops": [Repeat(operation, 1, 3)], "nsInfo": [{"ns": f"{DATABASE}.c"}], **unordered}
    return source.expand(
        Weighted(
            (12, {"update": "c", "updates": [update]}),
            (1, {"update": "c", "updates": [update, update], **unordered}),
            (4, lambda source: find_and_modify(source, collection)),
            (2, {"insert": "c", "documents": [Repeat(new, 1, 3)], **unordered}),
            (2, {"delete": "c", "deletes": [delete]}),
            (1, {"bulkWrite": 1, **bulk}),
        )
    )


def write(source, shared):
    (collection,) = shared
    command = write_command(source, collection)
    statements = command.get("updates", command.get("ops", ()))
    if "update" in command and source.chance(0.05) and not collection.shard_key:
        (statements[0] if statements else command)["collation"] = source.expand("~collation")
    multi = any(statement.get("multi") for statement in statements)
    leeway = (Leeway.SCAN_ORDER,) if multi and not datasets.has_scan_order(collection) else ()
    database = "admin" if "bulkWrite" in command else DATABASE
    session = ""
    if collection.shard_key and not multi and source.chance(0.7):
        # Drivers send retryable writes by default, and only those may change a shard key.
        if all(statement["limit"] for statement in command.get("deletes", ())):
            command, session = command | {"txnNumber": 1}, "A"
    seeded = upsert_leeway([command])
    contents = Step({"find": "c"}, leeway=(Leeway.ORDER, *seeded))
    return [Step(command, database, session, leeway=leeway + seeded), contents], Effect.DOCUMENTS


def upsert_leeway(commands):
    """Return the leeway for upserts, whose documents get the filter's fields in any order."""
    statements = (s for each in commands for s in each.get("updates", each.get("ops", [each])))
    filters = (s.get("q") or s.get("query") or s["filter"] for s in statements if s.get("upsert"))
    return (Leeway.FIELD_ORDER,) if any(len(each) > 2 for each in filters) else ()
