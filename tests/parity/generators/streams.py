"""Change streams and the oplog: a few writes, and the events or entries that they produce."""

from __future__ import annotations

from parity.generators import datasets, writes
from parity.generators.grammar import Repeat, Weighted
from psdb.compat.cases import DATABASE, Collection, Effect, Leeway, Step, View

FILTERS = (
    {"$match": {"operationType": ("insert", "update", {"$in": ["delete", "replace"]})}},
    {"$match": {"fullDocument.i": {"$gte": "~int"}}},
    {"$match": {"updateDescription.updatedFields.i": {"$exists": "~bool"}}},
    {"$project": {"operationType": 1, "documentKey": 1, "fullDocument.s": 1}},
    {"$set": {"e": "$fullDocument.i"}},
    {"$changeStreamSplitLargeEvent": {}},
)
CATALOG_CHANGES = (
    {"createIndexes": "t", "indexes": [{"key": {"i": 1}, "name": "i_1"}]},
    {"collMod": "t", "validator": {"i": {"$gte": 0}}},
    {"drop": "t"},
    {"renameCollection": f"{DATABASE}.t", "to": f"{DATABASE}.u"},
    {"create": "u", "viewOn?": "t"},
)


def collections(source, sharded):
    placement = {"shard_key": {"k": 1}, "split": {"k": 4}} if sharded else {}
    images = {"changeStreamPreAndPostImages": {"enabled": True}}
    # The update of a large document is logged as a difference, that of a small one as a whole.
    documents = datasets.documents(source, 6, {"pad?": "x" * 200})
    return (Collection("c", documents, images, **placement),)


def _writes(source, collection):
    """Return a few writes, sometimes in a transaction, and whether they change the catalog."""
    commands = []
    for _ in range(source.random.randint(1, 4)):
        command = writes.write_command(source, collection)
        statements = command.get("updates", ())
        # A failure on one shard would leave the outcome on the other unspecified.
        spreads = collection.shard_key and any(each.get("multi") for each in statements)
        if "bulkWrite" not in command and not spreads:
            commands.append(command)
    if commands and source.chance(0.2):
        fields = {"txnNumber": 1, "autocommit": False}
        commands[0] |= {"startTransaction": True}
        steps = [Step(each | fields, session="A", view=View.STATUS) for each in commands]
        return [*steps, Step({"commitTransaction": 1} | fields, "admin", "A")], False
    changes_catalog = source.chance(0.1)
    if changes_catalog:
        commands.append({"insert": "t", "documents": [{"_id": 1, "i": 1}]})
        commands += source.expand([Repeat(CATALOG_CHANGES, 1, 2)])
    steps = [
        Step(each, "admin" if "renameCollection" in each else DATABASE, view=View.STATUS)
        for each in commands
    ]
    return steps, changes_catalog


def change_stream(source, shared):
    (collection,) = shared
    steps, changes_catalog = _writes(source, collection)
    options = {
        "fullDocument?": ("updateLookup", "whenAvailable", "required"),
        "fullDocumentBeforeChange?": ("whenAvailable", "required"),
        "showExpandedEvents?": True,
    }
    options = source.expand({"showExpandedEvents?": True} if changes_catalog else options)
    stages = source.expand(Weighted((3, []), (1, [FILTERS])))
    target = source.expand((1, "t") if changes_catalog else ("c", "c", 1))

    def watch(position):
        pipeline = [{"$changeStream": options | position}, *stages]
        return {"aggregate": target, "pipeline": pipeline, "cursor": {}}

    saved = {"token": "cursor.postBatchResumeToken", "cursor": "cursor.id"}
    opening = Step(watch({}), session="S", view=View.STATUS, save=saved, keep_cursor=True)
    if source.chance(0.5):
        reading = {"getMore": {"$saved": "cursor"}, "maxTimeMS": 5}
        reading["collection"] = "$cmd.aggregate" if target == 1 else target
    else:
        reading = watch({source.expand(("resumeAfter", "startAfter")): {"$saved": "token"}})
    leeway = (Leeway.ORDER,) if collection.shard_key else ()
    if collection.shard_key and not any(step.session for step in steps):
        leeway += (Leeway.INTERNAL_SESSION,)
    leeway += writes.upsert_leeway(step.command for step in steps)
    events = Step(reading, session="S", view=View.EVENTS, leeway=leeway)
    return [opening, *steps, events], Effect.CATALOG if changes_catalog else Effect.DOCUMENTS


def oplog(source, shared):
    steps, changes_catalog = _writes(source, shared[0])
    last = {"find": "oplog.rs", "sort": {"$natural": -1}, "limit": 1}
    opening = Step(last, "local", view=View.STATUS, save={"ts": "documents.0.ts"})
    ours = {"$regex": f"^{DATABASE}\\."}
    query = {"ts": {"$gt": {"$saved": "ts"}}, "$or": [{"ns": ours}, {"o.applyOps.ns": ours}]}
    leeway = writes.upsert_leeway(step.command for step in steps)
    entries = Step({"find": "oplog.rs", "filter": query}, "local", view=View.OPLOG, leeway=leeway)
    return [opening, *steps, entries], Effect.CATALOG if changes_catalog else Effect.DOCUMENTS
