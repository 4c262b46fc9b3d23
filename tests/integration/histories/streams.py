"""Histories of change streams and the oplog."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from bson.int64 import Int64
from bson.timestamp import Timestamp

from integration.histories.harness import CLUSTER, MEMBER, Document, Run, history, outcome

INC = {"$inc": {"v": 1}}
DAY = datetime(2024, 1, 1)
PAD = "p" * 300


class Stream:
    """A change stream on a collection, or on the history's database."""

    def __init__(
        self, run: Run, name: str | int, *stages: Document, size: int = 0, **options: Any
    ) -> None:
        self._run = run
        self._size = {"batchSize": size} if size else {}
        pipeline = [{"$changeStream": options}, *stages]
        cursor = {"batchSize": 0} if size else {}
        self._reply = run.other.send({"aggregate": name, "pipeline": pipeline, "cursor": cursor})

    def read(self, count: int) -> list[Any]:
        """Return the next `count` events. An error takes the place of the remaining ones."""
        found: list[Any] = []
        for _ in range(100):
            reply = self._reply
            if not reply["ok"]:
                return [*found, outcome(reply)]
            cursor = reply["cursor"]
            found += cursor.pop("firstBatch", None) or cursor.pop("nextBatch", [])
            if len(found) >= count or not cursor["id"]:
                break
            name = cursor["ns"].partition(".")[2]
            more = {"getMore": Int64(cursor["id"]), "collection": name, "maxTimeMS": 100}
            if self._run.shards:  # an idle shard holds back the events of the others
                self._run.admin({"appendOplogNote": 1, "data": {}})
            self._reply = self._run.other.send(more | self._size)
        return found[:count]

    def position(self) -> Document:
        """Return the token from which a driver would resume after the events that were read."""
        token: Document = self._reply["cursor"]["postBatchResumeToken"]
        return token

    def show(self, count: int, *fields: str) -> list[Any]:
        """Add the next events to the transcript: the given fields, or all but the token."""
        events = self.read(count)
        for event in events:
            if type(event) is dict:
                names = fields or sorted(event.keys() - {"_id"})
                self._run.note("event", {name: event[name] for name in names if name in event})
            else:
                self._run.note("error", event)
        return events


def _only(kind: str) -> Document:
    return {"$match": {"operationType": kind}}


@history()
def a_token_must_belong_to_the_stream(run: Run) -> None:
    run.fill("c", {"_id": 0})
    run.fill("other", {"_id": 0})
    stream = Stream(run, "c")
    run.fill("c", {"_id": 1})
    run.other.delete("c", {"_id": 0})
    inserted, deleted = (event["_id"] for event in stream.read(2))
    run.other.update("c", {"_id": 1}, INC)
    run.fill("c", {"_id": 2})
    run.fill("other", {"_id": 2})
    for name, stages, token in (
        ("c", [_only("insert")], deleted),
        ("c", [_only("update")], inserted),
        ("other", [], inserted),
        ("c", [_only("insert")], inserted),
        (1, [], deleted),
        ("c", [{"$match": {"fullDocument._id": 2}}], inserted),
        ("c", [{"$match": {"documentKey._id": 2}}], inserted),
        ("c", [{"$set": {"k": "$operationType"}}, {"$match": {"k": "update"}}], inserted),
        ("c", [{"$match": {"updateDescription.updatedFields.v": 1}}], inserted),
        ("c", [{"$match": {"clusterTime": {"$exists": False}}}], {"_data": inserted["_data"][:18]}),
    ):
        Stream(run, name, *stages, resumeAfter=token).show(1, "operationType")
    Stream(run, "other", startAfter=inserted).show(1, "operationType")


@history()
def a_fragment_must_belong_to_the_stream(run: Run) -> None:
    run.do({"create": "c", "changeStreamPreAndPostImages": {"enabled": True}})
    run.fill("c", {"_id": 0, "pad": "x" * 9_000_000})
    split: Document = {"$changeStreamSplitLargeEvent": {}}
    images = {"fullDocument": "required", "fullDocumentBeforeChange": "required"}
    stream = Stream(run, "c", split, **images)
    run.other.update("c", {"_id": 0}, INC)
    run.fill("c", {"_id": 1})
    for fragment in stream.read(2):
        for stages, options in (
            ([split], images),
            ([split], {}),
            ([{"$unset": "fullDocument"}, split], images),
            ([], {}),
        ):
            resumed = Stream(run, "c", *stages, resumeAfter=fragment["_id"], **options)
            resumed.show(1, "splitEvent")


@history(MEMBER)
def events_before_a_failing_one(run: Run) -> None:
    run.fill("c", {"_id": 0})
    stream = Stream(run, "c")
    run.fill("c", {"_id": 1}, {"_id": 2}, {"_id": 3})
    run.other.update("c", {"_id": 0}, INC)
    run.fill("c", {"_id": 4})
    start = stream.read(1)[0]["_id"]
    divisor = {"$divide": [1, "$documentKey._id"]}
    token = {"$cond": ["$documentKey._id", "$_id", 0]}
    for size in (1, 100):
        for stages, options in (
            ([], {"fullDocumentBeforeChange": "required"}),
            ([], {"fullDocument": "required"}),
            ([{"$set": {"ratio": divisor}}], {}),
            ([{"$set": {"_id": token}}], {}),
        ):
            run.note("size", size)
            Stream(run, "c", *stages, size=size, resumeAfter=start, **options).show(
                3, "documentKey"
            )


@history()
def time_series_have_no_events(run: Run) -> None:
    run.fill("c", {"_id": 0})
    plain, expanded = Stream(run, 1), Stream(run, 1, showExpandedEvents=True)
    run.do({"create": "series", "timeseries": {"timeField": "t", "metaField": "m"}})
    Stream(run, "series").show(1)
    run.fill("series", {"t": DAY, "m": 1}, {"t": DAY, "m": 2})
    run.other.update("series", {"m": 1}, {"$set": {"m": 3}}, multi=True)
    run.other.delete("series", {"m": 2}, 0)
    run.index("series", "v")
    run.do({"drop": "series"})
    run.fill("c", {"_id": 1})
    plain.show(1, "operationType", "ns")
    expanded.show(3, "operationType", "ns", "nsType", "collectionUUID", "operationDescription")


@history(MEMBER)
def update_descriptions(run: Run) -> None:
    items = [{"k": 1, "q": 1}, {"k": 2, "q": 1}]
    cases: list[tuple[Document, Any]] = [
        ({"v": 5}, [{"$set": {"v": 6}}]),
        ({"v": 5, "pad": PAD}, [{"$set": {"v": 6}}]),
        ({"items": [{"id": 1, "q": 1}], "pad": PAD}, [{"$set": {"items.q": 2}}]),
        ({"o": {"a": 1, "b": PAD}, "pad": PAD}, [{"$set": {"o.a": 2}}]),
        ({"l": [1, 2, 3], "pad": PAD}, [{"$set": {"l": [1, 2]}}]),
        ({"items": items}, {"$inc": {"items.$[x].q": 1}}),
        ({"items": items}, {"$inc": {"items.$[].q": 1}}),
        ({"a": ["x", "y"]}, {"$set": {"a.$[]": "y"}}),
        ({"a": ["x", "z"]}, {"$set": {"a.$[]": "y"}}),
        ({"l": []}, {"$addToSet": {"l": 1}}),
        ({"l": [0]}, {"$addToSet": {"l": 1}}),
        ({"l": []}, {"$push": {"l": 1}}),
        ({"l": [0]}, {"$push": {"l": {"$each": [1, 2]}}}),
        ({"l": [0, 1]}, {"$pop": {"l": 1}}),
        ({"l": [0, 1]}, {"$pull": {"l": 1}}),
        ({"l": [0]}, {"$set": {"l.3": 1}}),
        ({"l": [0, 1]}, {"$unset": {"l.0": 1}}),
        ({"o": {"a": 1, "b": 2}}, {"$set": {"o": {"a": 1, "b": 3}}}),
        ({"a": 1, "b": 2}, {"$rename": {"a": "b"}}),
        ({}, {"$set": {"x.y.z": 1}}),
        ({"z": 1, "y": 1, "b": 1, "a": 1}, {"$set": {"z": 2, "a": 2}, "$unset": {"y": 1, "b": 1}}),
    ]
    run.fill("c", *({"_id": n, **document} for n, (document, _) in enumerate(cases)))
    stream = Stream(run, "c")
    for n, (_, change) in enumerate(cases):
        filters = {"arrayFilters": [{"x.k": 2}]} if "$[x]" in str(change) else {}
        run.do({"update": "c", "updates": [{"q": {"_id": n}, "u": change, **filters}]})
    stream.show(len(cases), "documentKey", "operationType", "updateDescription")


@history()
def update_lookup_after_recreation(run: Run) -> None:
    run.fill("c", {"_id": 1})
    start = run.fill("c", {"_id": 2})["operationTime"]
    run.other.update("c", {"_id": 1}, INC)
    run.do({"drop": "c"})
    run.fill("c", {"_id": 1, "new": 1})
    options = {"fullDocument": "updateLookup", "startAtOperationTime": start}
    for name in (1, "c"):
        Stream(run, name, _only("update"), **options).show(1, "fullDocument")


@history(MEMBER)
def a_rename_to_another_database(run: Run) -> None:
    run.fill("c", {"_id": 1})
    streams = Stream(run, "c"), Stream(run, 1)
    run.admin({"renameCollection": f"{run.db}.c", "to": f"{run.db}_2.c"})
    streams[0].show(2, "operationType", "ns", "to")
    streams[1].show(1, "operationType", "ns", "to")
    run.do({"dropDatabase": 1}, f"{run.db}_2")


@history(CLUSTER)
def the_time_of_a_drop_follows_its_events(run: Run) -> None:
    run.shard("s")
    time = run.do({"drop": "s"})["operationTime"]
    stream = Stream(run, "s", startAtOperationTime=Timestamp(time.time, time.inc + 1))
    run.fill("s", {"_id": 1})
    stream.show(1, "operationType")


@history(MEMBER)
def events_of_a_transaction(run: Run) -> None:
    run.fill("c", {"_id": 0})
    stream = Stream(run, 1, showExpandedEvents=True)
    t = run.transaction()
    t({"create": "n"})
    t({"createIndexes": "n", "indexes": [{"key": {"v": 1}, "name": "v"}]})
    t.insert("n", {"_id": 1})
    t.commit()
    stream.show(3)


def _show_oplog(run: Run, since: Timestamp) -> None:
    mine = {"$regex": f"^{run.db}"}
    query = {"ts": {"$gt": since}, "$or": [{"ns": mine}, {"o.applyOps.ns": mine}]}
    for entry in outcome(run.do({"find": "oplog.rs", "filter": query}, "local")):
        entry["o"].get("applyOps", []).sort(key=str)  # MongoDB deletes a batch in reverse
        if "Ident" in str(entry.get("o2")):  # the file names of MongoDB's storage engine
            del entry["o2"]
        hidden = ("t", "ts", "v", "versionContext", "wall")
        run.note("oplog", {name: entry[name] for name in sorted(entry) if name not in hidden})


@history(MEMBER)
def oplog_of_writes(run: Run) -> None:
    since = run.fill("c", {"_id": 0})["operationTime"]
    run.fill("c", {"_id": 1}, {"_id": 2}, {"_id": 3})
    run.other.update("c", {"_id": {"$gt": 1}}, INC, multi=True)
    run.other.delete("c", {"_id": {"$gt": 1}}, 0)
    run.other.delete("c", {"_id": {"$gt": 0}}, 0)
    run.do({"create": "images", "changeStreamPreAndPostImages": {"enabled": True}})
    run.fill("images", {"_id": 1}, {"_id": 2})
    run.other.delete("images", {}, 0)
    s = run.session()
    s.retryable().insert("c", {"_id": 1}, {"_id": 2})
    s.retryable().insert("c", {"_id": 3})
    s.retryable()({"delete": "c", "deletes": [{"q": {"_id": n}, "limit": 1} for n in (2, 3)]})
    s.retryable()({"findAndModify": "c", "query": {"_id": 1}, "update": INC})
    s.retryable()({"findAndModify": "c", "query": {"_id": 1}, "update": INC, "new": True})
    s.retryable()({"findAndModify": "c", "query": {"_id": 1}, "remove": True})
    s.begin().insert("c", {"_id": 1})
    s.commit()
    _show_oplog(run, since)


@history(MEMBER)
def oplog_of_catalog_changes(run: Run) -> None:
    run.fill("d", {"_id": 0})
    run.do({"create": "first", "viewOn": "d"})
    since = run.fill("c", {"_id": 0})["operationTime"]
    run.index("c", "v")
    run.do({"collMod": "c", "validationLevel": "moderate", "validationAction": "warn"})
    run.do({"collMod": "c", "index": {"name": "v", "hidden": True}})
    run.do({"dropIndexes": "c", "index": "v"})
    run.do({"create": "view", "viewOn": "c", "pipeline": [{"$limit": 1}]})
    run.do({"collMod": "view", "viewOn": "d", "pipeline": []})
    run.do({"drop": "view"})
    run.rename("c", "d", dropTarget=True)
    run.do({"drop": "d"})
    run.do({"create": "e"})
    run.index("e", "v")
    run.do({"drop": "e"})
    run.do({"create": "last"})
    _show_oplog(run, since)
    run.do({"dropDatabase": 1})
    entry = run.do(
        {"find": "oplog.rs", "filter": {"ts": {"$gt": since}, "o.dropDatabase": 1}}, "local"
    )
    run.note("has ui", "ui" in outcome(entry)[0])


@history()
def a_filtered_stream_resumes_from_its_own_position(run: Run) -> None:
    run.fill("c", {"_id": 0})
    stream = Stream(run, "c", _only("delete"))
    run.fill("c", {"_id": 1})
    run.other.delete("c", {"_id": 0})
    run.fill("c", {"_id": 2})
    stream.show(1, "documentKey")
    position = stream.position()
    run.other.delete("c", {"_id": 1})
    Stream(run, "c", _only("delete"), resumeAfter=position).show(1, "documentKey")


@history(MEMBER)
def a_full_first_batch_hides_the_end_of_a_stream(run: Run) -> None:
    start = run.other.send({"insert": "c", "documents": [{"_id": 0}]})["operationTime"]
    run.other.send({"drop": "c", "writeConcern": {"w": "majority"}})
    opening = {"aggregate": "c", "pipeline": [{"$changeStream": {"startAtOperationTime": start}}]}
    for size in (3, 4):
        cursor = run.other.send(opening | {"cursor": {"batchSize": size}})["cursor"]
        run.note("batch", {"events": len(cursor["firstBatch"]), "isOpen": bool(cursor["id"])})
