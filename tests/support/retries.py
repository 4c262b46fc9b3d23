"""Retryable `findAndModify` commands of every kind, with the documents that they return."""

from __future__ import annotations

from bson.binary import Binary
from bson.int64 import Int64

TEXT = "x" * 5000
INCREMENT = {"update": {"$inc": {"n": 1}}}
GET_OR_CREATE = {"update": {"$setOnInsert": {"n": 0, "text": TEXT}}, "upsert": True}


def retryable(session, number=1, **command):
    return command | {"lsid": {"id": Binary(session.to_bytes(16), 4)}, "txnNumber": Int64(number)}


def life_cycle(key=1, collection="c"):
    """Return (command, value) pairs that create, change and delete one document.

    Each has a session of its own, so all can be retried after the document is gone.
    """
    query = {"_id": key, "k": 1}

    def version(n):
        return query | {"n": n, "text": TEXT}

    steps = [
        (GET_OR_CREATE, None),
        ({"remove": True, "fields": {"n": 1}}, {"_id": key, "n": 0}),
        (GET_OR_CREATE | {"new": True}, version(0)),
        (INCREMENT, version(0)),
        (GET_OR_CREATE, version(1)),
        (INCREMENT | {"new": True}, version(2)),
        (GET_OR_CREATE | {"new": True}, version(2)),
        (INCREMENT | {"new": True, "fields": {"_id": 0, "n": 1}}, {"n": 3}),
        ({"update": [{"$set": {"n": 4}}], "new": True}, version(4)),
        ({"update": version(5)}, version(4)),
        ({"remove": True}, version(5)),
    ]
    return [
        (retryable(session, findAndModify=collection, query=query, **fields), value)
        for session, (fields, value) in enumerate(steps, 100 * key)
    ]
