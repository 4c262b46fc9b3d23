"""A consumer that resumes while members are killed sees every event once and in order."""

from __future__ import annotations

import os
import threading
import time
from typing import Any

import pytest
from pymongo.errors import DuplicateKeyError, PyMongoError

from psdb.testing import ReplicaSet

ROUNDS = int(os.environ.get("PSDB_KILL_ROUNDS", "2"))
WRITERS = 3
SECONDS_MAX = 30
Seen = list[tuple[int, int]]


def write(things: Any, writer: int, stop: threading.Event, written: list[int]) -> None:
    """Insert documents with ascending numbers, retrying each until it is stored."""
    while not stop.is_set():
        by = [writer, written[writer]]
        try:
            things.insert_one({"_id": f"{writer}-{written[writer]}", "by": by})
        except DuplicateKeyError:
            pass  # the previous attempt got no reply
        except PyMongoError:
            continue
        written[writer] += 1


def consume(things: Any, token: Any, seen: Seen, stop: threading.Event) -> None:
    """Read events, reopening the stream from the last token whenever the driver fails to resume."""
    while not stop.is_set():
        try:
            with things.watch(resume_after=token, max_await_time_ms=200) as stream:
                while not stop.is_set():
                    event = stream.try_next()
                    if event is not None:
                        seen.append(tuple(event["fullDocument"]["by"]))
                    token = stream.resume_token
        except PyMongoError:
            continue


@pytest.mark.long
def test_a_consumer_over_killed_primaries() -> None:
    with ReplicaSet(members=3) as replica_set:
        things = replica_set.client(serverSelectionTimeoutMS=5000).kills.things
        things.insert_one({"_id": "first"})
        with things.watch() as stream:
            token = stream.resume_token
        stop, enough = threading.Event(), threading.Event()
        written, seen = [0] * WRITERS, Seen()
        writers = [
            threading.Thread(target=write, args=(things, number, stop, written))
            for number in range(WRITERS)
        ]
        consumer = threading.Thread(target=consume, args=(things, token, seen, enough))
        for thread in (*writers, consumer):
            thread.start()
        for _ in range(ROUNDS):
            before = sum(written)
            with replica_set.kill_primary():
                replica_set.wait_for_primary()
                while sum(written) < before + 50:
                    stop.wait(0.01)
        stop.set()
        for thread in writers:
            thread.join()
        there = {tuple(row["by"]) for row in things.find({"by": {"$exists": True}})}
        end = time.monotonic() + SECONDS_MAX
        while len(seen) < sum(written) and time.monotonic() < end:
            enough.wait(0.02)
        enough.set()
        consumer.join()
    assert there == {(writer, at) for writer in range(WRITERS) for at in range(written[writer])}
    for number in range(WRITERS):
        assert [at for writer, at in seen if writer == number] == list(range(written[number]))
