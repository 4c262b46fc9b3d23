"""Keeps chunks moving, which the balancer does not do for small collections."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from threading import Event

import pymongo
from pymongo.errors import PyMongoError


@contextmanager
def moving_chunks(client, pause_seconds=0.5):
    """Move random chunks in the background, and yield the list of the moves that succeeded."""
    moves, is_over, rng = [], Event(), random.Random(1)

    def move_one():
        rows = client.config.collections.find({"_id": {"$not": {"$regex": r"^config\."}}})
        names = {row["uuid"]: row["_id"] for row in rows}
        if chunks := list(client.config.chunks.find({"uuid": {"$in": list(names)}})):
            chunk = rng.choice(chunks)
            to = rng.choice(client.config.shards.distinct("_id", {"_id": {"$ne": chunk["shard"]}}))
            bounds = [chunk["min"], chunk["max"]]
            client.admin.command("moveChunk", names[chunk["uuid"]], bounds=bounds, to=to)
            moves.append(chunk)

    def keep_moving():
        while not is_over.wait(pause_seconds):
            with suppress(PyMongoError), pymongo.timeout(30):
                move_one()

    with ThreadPoolExecutor(1) as pool:
        mover = pool.submit(keep_moving)
        try:
            yield moves
        finally:
            is_over.set()
        mover.result()
