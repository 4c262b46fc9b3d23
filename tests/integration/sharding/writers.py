"""Clients that write during resharding and track the expected contents of the collection."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from support.waiting import wait_until


@contextmanager
def written(collection, count=1500, *, many=False):
    """Fill a collection, write to it until the block ends, then compare; no write may fail."""
    model = {n: {"_id": n, "k": -n, "n": 0} for n in range(count)}
    collection.insert_many(model.values())
    over, turns = threading.Event(), []

    def write():
        while not over.is_set():
            first, new = len(turns), count + len(turns)
            model[new] = {"_id": new, "k": -new, "n": 0}
            collection.insert_one(model[new])
            assert collection.delete_one({"_id": first}).deleted_count == 1
            del model[first]
            hit = [first + 1 + first * 37 % count]
            if many:
                hit = list(model)[:: count // 10]
            update = collection.update_many if many else collection.update_one
            assert update({"_id": {"$in": hit}}, {"$inc": {"n": 1}}).modified_count == len(hit)
            for one in hit:
                model[one]["n"] += 1
            turns.append(first)

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)

        def some_more():
            before = len(turns)
            wait_until(lambda: len(turns) > before + 3 or writing.done(), strict=True)

        try:
            some_more()
            yield some_more
            some_more()
        finally:
            over.set()
        writing.result()
    assert list(collection.find().sort("_id")) == list(model.values())
