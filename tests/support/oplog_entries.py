"""Generates `applyOps` commands of every kind, and describes what each does to a server."""

import random
from itertools import product
from uuid import UUID

from bson import Binary, Int64, Timestamp

A, B, UNKNOWN = (Binary.from_uuid(UUID(int=n, version=4)) for n in (1, 2, 3))
LABELS = {A: "A", B: "B", UNKNOWN: "UNKNOWN"}
STORED = {"_id": 1, "n": 1, "o": {"n": 1, "l": [1]}, "l": [1, {"n": 1}, [1]]}
INDEX = {"v": 2, "key": {"k": 1}, "name": "k_1"}


def entry(op, ns, o, ui=None, **more):
    return {"op": op, "ns": ns, **({"ui": ui} if ui else {}), "o": o, **more}


def ddl(o, ui=None):
    return entry("c", "d.$cmd", o, ui)


def delta(diff, key=1, ns="d.a"):
    return entry("u", ns, {"$v": 2, "diff": diff}, o2={"_id": key})


def command(*entries, **options):
    return {"applyOps": list(entries), **options}


def targets():
    for op, name, ui in product("iud", ("a", "none", "view"), (None, B, UNKNOWN)):
        yield command(entry(op, f"d.{name}", {"_id": 1, "x": 1}, ui, o2={"_id": 1}))
    for op, ns in product("iudnc", ("", "d", "none.c")):
        yield command(entry(op, ns, {"drop": "none", "_id": 1}, o2={"_id": 1}))


def documents():
    bodies = ({"$x": 1}, {"a.b": {"$y": 1}}, {"t": Timestamp(0, 0)}, {"$set": {"x": 1}}, {"$v": 1})
    for op, key, body in product("iu", (1, 2), bodies):
        for o in ({"_id": key, **body}, {**body, "_id": key}, body):
            yield command(entry(op, "d.a", o, o2={"_id": key}))
    for op, key in product("iud", (1.0, None, {"$gt": 0}, {"a": 1})):
        yield command(entry(op, "d.a", {"_id": key, "x": 1}, o2={"_id": key}))
    for o2 in ({"_id": 1, "n": 5}, {"_id": 2, "n": 5}, {"n": 1}):
        yield command(entry("u", "d.a", {"_id": 1, "x": 1}, o2=o2))
        yield command(delta({"i": {"x": 1}}) | {"o2": o2})
        yield command(entry("d", "d.a", o2))
    yield command(entry("u", "d.a", {"_id": 1}))
    for o in ({"$v": 2}, {"$v": 2, "diff": 1}, {"$v": 3, "diff": {}}, {"diff": {}, "$v": 2}):
        yield command(entry("u", "d.a", o, o2={"_id": 1}))
        yield command(entry("u", "d.a", {"_id": 1, **o}, o2={"_id": 1}))
    for options in ({}, {"bypassDocumentValidation": True}, {"bypassDocumentValidation": False}):
        for key, body in product((1, 2), ({"k": 1}, {"invalid": 1})):
            yield command(entry("i", "d.b", {"_id": key, **body}), **options)
        yield command(delta({"i": {"invalid": 1}}, ns="d.b"), **options)


def options():
    missing, insert = delta({"u": {"x": 2}}, 2), entry("i", "d.a", {"_id": 3})
    modes = ("ApplyOps", "InitialSync", "Recovering", "Secondary", "other")
    for given in (
        {},
        *({name: flag} for name in ("alwaysUpsert", "allowAtomic") for flag in (True, False)),
        *({"oplogApplicationMode": mode} for mode in modes),
        {"preCondition": [{"ns": "d.a", "q": {"_id": 1}, "res": {"n": 5}}]},
    ):
        yield command(missing, insert, **given)
    for flag in (True, False):
        yield command(missing | {"b": flag})
        yield command(entry("u", "d.a", {"_id": 2}, o2={"_id": 2}, b=flag))
    for first in (
        entry("n", "", {}),
        entry("i", "d.none", {"_id": 1}),
        entry("i", "d.a", {"_id": 1}, UNKNOWN),
        entry("i", "d.a", {}),
        entry("i", "d.b", {"_id": 2, "k": 1}),
        entry("u", "d.a", {"_id": 2}, o2={"_id": 1}),
        entry("d", "d.none", {"_id": 1}),
        ddl({"collMod": "none"}),
        ddl(command(missing, entry("i", "d.a", {"_id": 4}))),
        *(ddl(command(delta({}), **{name: True})) for name in ("partialTxn", "prepare", "count")),
        *(entry(op, "d.a", {"_id": 4}) for op in ("x", "ci", "cd", "km")),
    ):
        yield command(first, insert)
    yield command()
    for name, value in {
        "b": True, "checkExistenceForDiffInsert": True, "destinedRecipient": "s", "m": {},
        "isTimeseries": True, "rid": Int64(7), "h": Int64(1), "hash": Int64(1), "v": 2, "o2": {},
        "fromMigrate": True, "ts": Timestamp(1, 1), "t": Int64(1), "stmtId": 1, "multiOpType": 1,
        "fromTenantMigration": A, "ui": A, "container": "c", "other": 1, "wall": None,
    }.items():  # fmt: skip
        yield command(insert | {name: value})
        yield command(insert | {name: [[]]})


def diffs():
    inner = (
        {"a": True, "u1": 1, "u0": 1}, {"a": True, "ux": 1}, {"a": True, "l": "x"}, {"a": False},
        {"a": True, "x0": 1}, {"a": True, "s0": 1}, {"a": True, "u0": 5, "l": 1}, {}, {"a": True},
        {"a": True, "l": 1, "u2": 5}, {"a": True, "l": -1}, {"a": 1}, {"a": True, "u": 1},
    )  # fmt: skip
    for diff in (
        {}, {"x": {}}, {"d": 1}, {"u": 1}, {"i": 1}, {"so": 1}, {"s": {"i": {"x": 1}}}, {"a": True},
        {"i": {"x": 1}, "u": {"n": 2}}, {"so": {"u": {}}, "d": {}}, {"d": {"n": 1}, "i": {"n": 2}},
        {"u": {"_id": 2}}, {"d": {"_id": False}}, {"i": {"_id": 1}}, {"i": {"$x": 1}}, {"so": {}},
        {"i": {"t": Timestamp(0, 0)}}, {"": {}}, {"uu": {"n": 2}}, {"sq": {"x": 1}},
        *({"sl": one} for one in inner),
    ):  # fmt: skip
        yield command(delta(diff))
    rng = random.Random(1)
    for _ in range(100):
        yield command(delta(_object_diff(rng, 2)))


def _object_diff(rng, depth):
    diff, kinds = {}, "duisss" if depth else "dui"
    chosen = [(rng.choice(kinds), name) for name in rng.sample("nolxy", rng.randint(1, 4))]
    for kind, name in sorted(chosen, key=lambda pair: kinds.index(pair[0])):
        if kind == "s":
            diff[kind + name] = rng.choice((_object_diff, _array_diff))(rng, depth - 1)
        else:
            diff.setdefault(kind, {})[name] = kind != "d" and 7
    return diff


def _array_diff(rng, depth):
    diff = {"a": True, **({"l": rng.randint(2, 5)} if rng.random() < 0.4 else {})}
    for at in sorted(rng.sample(range(diff.get("l", 5)), rng.randint(1, 2))):
        if depth and rng.random() < 0.6:
            diff[f"s{at}"] = rng.choice((_object_diff, _array_diff))(rng, depth - 1)
        else:
            diff[f"u{at}"] = 8
    return diff


def catalog():
    changes = {
        "create": {"validationLevel": "off"},
        "drop": {},
        "collMod": {"validationLevel": "off"},
        "dropIndexes": {"index": "k_1"},
    }
    for verb, name, ui in product(changes, ("a", "b", "none", "view"), (None, B, UNKNOWN)):
        yield command(ddl({verb: name, **changes[verb]}, ui))
    for verb in ("create", "drop"):
        yield command(entry("c", "e.$cmd", {verb: "c"}, B))
    for verb in ("createIndexes", "startIndexBuild", "commitIndexBuild", "commitTransaction"):
        yield command(ddl({verb: "a", **INDEX}, A))
    yield command(ddl({"deleteIndexes": "b", "index": "k_1"}))
    yield command(ddl({"convertToCapped": "a", "size": 4096}))
    yield command(ddl({"collMod": "a", "index": {"name": "none", "hidden": True}}))
    yield command(ddl({"create": "c", "temp": True}, UNKNOWN))
    yield command(ddl({"create": "c", "viewOn": "a", "pipeline": []}))
    yield command(ddl({"create": "a", "other": 1}, UNKNOWN))
    yield command(ddl({"create": "c"}, Binary(bytes(16), 4)))
    yield command(ddl({"dropDatabase": 1}))
    yield command(ddl({"dropDatabase": 1}), ddl({"create": "c"}))
    capped = ddl({"create": "c", "capped": True, "size": 4096, "max": 2})
    inserts = [entry("i", "d.c", {"_id": n}) for n in range(3)]
    yield command(capped, *inserts)
    yield command(capped, *inserts, entry("d", "d.c", {"_id": 1}))
    for op, name in product("iud", ("d.view", "d.new")):
        view = {"_id": name, "viewOn": "b", "pipeline": []}
        yield command(entry(op, "d.system.views", view, o2={"_id": name}))


def renames():
    sources = (("a", None), ("a", A), ("none", None), ("none", A), ("a", B), ("a", UNKNOWN))
    for (name, ui), to, drop in product(sources, ("d.b", "d.c"), (False, True, B, UNKNOWN)):
        yield command(ddl({"renameCollection": f"d.{name}", "to": to, "dropTarget": drop}, ui))
    for to, ui in product(("d.a", "d.view", "e.c"), (None, A)):
        yield command(ddl({"renameCollection": "d.a", "to": to, "stayTemp": False}, ui))
    yield command(ddl({"renameCollection": "d.none", "to": "d.a", "dropTarget": B}, A))


def conflicts():
    """Entries that meet what a later entry made, as when a dump is newer than its oplog."""
    caseless = {"locale": "en", "strength": 2}
    index = {"v": 2, "key": {"_id": 1}, "name": "_id_", "collation": caseless}
    definition = {"create": "c", "collation": caseless, "idIndex": index}
    created = ddl(definition), entry("i", "d.c", {"_id": "a"})
    for op, key in product("iud", "AB"):
        yield command(*created, entry(op, "d.c", {"_id": key, "x": 1}, o2={"_id": "a"}))
    yield command(*created, delta({"i": {"x": 1}}, "A", "d.c"))

    def view(op, name, **fields):
        key = {"_id": f"d.{name}"}
        return entry(op, "d.system.views", key if op == "d" else key | fields, o2=key)

    collated = ddl({"create": "v", "viewOn": "w", "pipeline": [], "collation": caseless})
    for source, pipeline in (("v", []), ("a", []), ("a", [{"$unionWith": "v"}])):
        yield command(collated, view("i", "w", viewOn=source, pipeline=pipeline), view("d", "w"))
    for op in "iu":
        yield command(collated, view(op, "v", viewOn="a", pipeline=[]))


KINDS = {
    kind.__name__: kind
    for kind in (targets, documents, options, diffs, catalog, renames, conflicts)
}


def outcomes(client, commands):
    """Yield each command's reply and changes, as text. Each starts from the same databases."""
    _create(client)
    before = _state(client)
    for one in commands:
        reply = client.admin.command(one, check=False)
        after = _state(client, None if "'c'" in repr(one) or "views" in repr(one) else before)
        names = sorted(before | after)
        changed = {n: after.get(n) for n in names if repr(after.get(n)) != repr(before.get(n))}
        yield f"{reply.get('code', 0)} {reply.get('results')} {changed}"
        if any(not name.endswith(" documents") for name in changed):
            _create(client)
        elif changed:
            _fill(client)


def _create(client):
    for name in "de":
        client.drop_database(name)
    validated = {"create": "b", "validator": {"invalid": None}}
    client.admin.command(command(ddl({"create": "a"}, A), ddl(validated, B)))
    client.d.b.create_index("k", unique=True)
    client.d.create_collection("view", viewOn="a", pipeline=[])
    _fill(client)


def _fill(client):
    for name, document in (("a", STORED), ("b", {"_id": 1, "k": 1})):
        client.d[name].delete_many({})
        client.d[name].insert_one(document)


def _state(client, known_catalog=None):
    if known_catalog:
        return known_catalog | {f"d.{name} documents": list(client.d[name].find()) for name in "ab"}
    state = {}
    for db in (client.d, client.e):
        for row in db.list_collections(filter={"name": {"$ne": "system.views"}}):
            c = db[row["name"]]
            name = "tmp." + c.name.partition(".")[2] if c.name.startswith("tmp") else c.full_name
            state[name] = LABELS.get(row["info"].get("uuid")), row["options"]
            if row["type"] != "view":
                state[name] += (len(c.index_information()),)
                state[f"{name} documents"] = list(c.find())
    return state
