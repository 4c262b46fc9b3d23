"""Every way to write, by kind of namespace: alone, in a transaction, blocked and profiled.

To record `write_matrix.txt`, run this file with the port of an empty one-member MongoDB replica
set, and redirect its output.
"""

from __future__ import annotations

import sys
from datetime import datetime

from pymongo import MongoClient
from pymongo.errors import OperationFailure

OLD = {"_id": "old", "t": datetime(2020, 1, 1), "m": 1, "value": 0}  # `system.js` needs a value
NEW = {"_id": "new", "t": datetime(2020, 1, 2), "m": 2}
MATCH, CHANGE = {"m": 1}, {"$set": {"m": 3}}
NAMESPACES = {
    "user": ("shop", "c", {}),
    "missing": ("shop", "missing", None),
    "capped": ("shop", "capped", {"capped": True, "size": 4096}),
    "view": ("shop", "view", {"viewOn": "source"}),
    "series": ("shop", "series", {"timeseries": {"timeField": "t", "metaField": "m"}}),
    "system.js": ("shop", "system.js", {}),
    "profile": ("shop", "system.profile", None),
    "admin": ("admin", "c", {}),
    "config": ("config", "c", {}),
    "local": ("local", "c", {}),
}
"""The database, the collection, and its options, or None if it does not exist."""
CONDITIONS = ("alone", "transaction", "blocked", "profiled")


def ways(db, name):
    """Return the commands that write to a collection, each with the database to send it to."""
    ns, into = f"{db}.{name}", {"db": db, "coll": name}

    def bulk(**operation):
        return "admin", {"bulkWrite": 1, "ops": [operation], "nsInfo": [{"ns": ns}]}

    def pipeline(source, *stages):
        return {"aggregate": source, "pipeline": stages, "cursor": {}}

    functions = {"map": "function () { emit('k', 1) }", "reduce": "function () { return 1 }"}
    return {
        "insert": (db, {"insert": name, "documents": [NEW]}),
        "update": (db, {"update": name, "updates": [{"q": MATCH, "u": CHANGE, "multi": True}]}),
        "upsert": (db, {"update": name, "updates": [{"q": NEW, "u": CHANGE, "upsert": True}]}),
        "delete": (db, {"delete": name, "deletes": [{"q": MATCH, "limit": 0}]}),
        "findAndModify": (db, {"findAndModify": name, "query": MATCH, "update": CHANGE}),
        "bulk-insert": bulk(insert=0, document=NEW),
        "bulk-update": bulk(update=0, filter=MATCH, updateMods=CHANGE, multi=True),
        "bulk-delete": bulk(delete=0, filter=MATCH, multi=True),
        "$out": ("shop", pipeline("source", {"$out": into})),
        "$merge": ("shop", pipeline("source", {"$merge": {"into": into}})),
        "admin-$out": ("admin", pipeline(1, {"$documents": [NEW]}, {"$out": into})),
        "admin-$merge": ("admin", pipeline(1, {"$documents": [NEW]}, {"$merge": {"into": into}})),
        "mapReduce": (
            "shop",
            {"mapReduce": "source", **functions, "out": {"merge": name, "db": db}},
        ),
        "applyOps": ("admin", {"applyOps": [{"op": "d", "ns": ns, "o": {"_id": "old"}}]}),
        "create": (db, {"create": name}),
        "createIndexes": (db, {"createIndexes": name, "indexes": [{"key": {"m": 1}, "name": "m"}]}),
        "collMod": (db, {"collMod": name, "validationLevel": "moderate"}),
        "rename": ("admin", {"renameCollection": ns, "to": f"{db}.renamed", "dropTarget": True}),
        "drop": (db, {"drop": name}),
    }


def outcome(client, db, command, session=None):
    """Return `ok`, the code of the command's error, or `w` and that of a statement's error."""
    try:
        reply = client[db].command(command, session=session)
        errors = reply["cursor"]["firstBatch"] if reply.get("nErrors") else reply.get("writeErrors")
        if errors:
            return f"w{errors[0]['code']}"
        if session:
            session.commit_transaction()
    except OperationFailure as error:
        return str(error.code)
    return "ok"


def reset(client, db, name, options):
    client[db].drop_collection(name)
    if options is not None:
        client[db].command("create", name, **options)
        if "viewOn" not in options:
            client[db].command("insert", name, documents=[OLD])


def block(client, is_blocked):
    client.admin.command({"setUserWriteBlockMode": 1, "global": is_blocked})


def cell(client, condition, way, db, name, options):
    """Return an outcome, followed by `*` if the documents have changed."""
    before = list(client[db][name].find())
    if condition == "transaction":
        with client.start_session() as session:
            session.start_transaction()
            result = outcome(client, *ways(db, name)[way], session)
    else:
        result = outcome(client, *ways(db, name)[way])
    has_changed = before != list(client[db][name].find())
    if has_changed or result == "ok":
        must_unblock = condition == "blocked" and db == "shop"
        if must_unblock:
            block(client, False)
        reset(client, db, name, options)
        if must_unblock:
            block(client, True)
    return result + "*" * has_changed


def profiled(client, way):
    """Return the number of writes in the target's `latencyStats`, and its profile entries."""
    db = client.watched

    def writes():
        stats = next(db.c.aggregate([{"$collStats": {"latencyStats": {}}}]))
        return stats["latencyStats"]["writes"]["ops"]

    reset(client, db.name, "c", {})
    db.system.profile.drop()
    before = writes()
    db.command("profile", 2)
    result = outcome(client, *ways(db.name, "c")[way])
    db.command("profile", 0)
    entries = [row["op"] for row in db.system.profile.find({"ns": "watched.c"})]
    return [result, str(writes() - before), "+".join(entries) or "-"]


def rows(client, condition):
    """Return the cells of each way to write."""
    client.shop.source.replace_one({}, NEW, upsert=True)
    if condition == "profiled":
        return {way: profiled(client, way) for way in ways("", "")}
    for namespace in NAMESPACES.values():
        reset(client, *namespace)
    block(client, condition == "blocked")
    try:
        return {
            way: [cell(client, condition, way, *each) for each in NAMESPACES.values()]
            for way in ways("", "")
        }
    finally:
        block(client, False)


def columns(condition):
    return ["result", "writes", "entries"] if condition == "profiled" else list(NAMESPACES)


def record(port):
    with MongoClient("127.0.0.1", port, directConnection=True) as client:
        print(f"# Recorded from MongoDB {client.server_info()['version']} by write_matrix.py")
        for condition in CONDITIONS:
            print()
            for way, cells in ({condition: columns(condition)} | rows(client, condition)).items():
                print(f"{way:14}" + "".join(f"{each:10}" for each in cells).rstrip(), flush=True)


if __name__ == "__main__":
    record(int(sys.argv[1]))
