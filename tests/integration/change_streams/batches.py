"""Reads the events and the batches of a change stream."""

import time


def last_batches(collection):
    """Drop a watched collection. Return each batch's event, and whether the cursor stayed open."""
    db, name, batches = collection.database, collection.name, []
    with db.client.start_session() as session:
        opening = {"aggregate": name, "pipeline": [{"$changeStream": {}}], "cursor": {}}
        cursor = db.command(opening, session=session)["cursor"]
        collection.drop()
        while cursor["id"]:
            more = {"getMore": cursor["id"], "collection": name, "batchSize": 1}
            cursor = db.command(more, session=session)["cursor"]
            batches.append(([e["operationType"] for e in cursor["nextBatch"]], bool(cursor["id"])))
    return [batch for batch in batches if batch != ([], True)]


def take(stream, count):
    """Return the next events, or fewer if the stream ends."""
    events = []
    deadline = time.monotonic() + 10
    while len(events) < count and stream.alive and time.monotonic() < deadline:
        event = stream.try_next()
        if event is not None:
            events.append(event)
    return events
