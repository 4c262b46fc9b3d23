"""CPU throttling of server processes, and the large writes that a throttled set must survive."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import bson
from bson.raw_bson import RawBSONDocument

from e2e.cluster.up import Client, Cluster, signal_process

PERIOD_SECONDS = 0.1
"""The default period of Linux's CPU bandwidth control."""


@contextmanager
def throttled(pids: list[int], share: float) -> Iterator[None]:
    """Let processes run for only `share` of each period, as a cgroup's CPU quota does."""
    ended = threading.Event()

    def cycle() -> None:
        while not ended.wait(PERIOD_SECONDS * share):
            for pid in pids:
                signal_process(pid, signal.SIGSTOP)
            ended.wait(PERIOD_SECONDS * (1 - share))
            for pid in pids:
                signal_process(pid, signal.SIGCONT)

    thread = threading.Thread(target=cycle)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def terms(cluster: Cluster, addresses: list[str]) -> list[int]:
    """Return each member's Raft term, which every election raises."""
    return [cluster.direct(one).admin.command("replSetGetStatus")["term"] for one in addresses]


def nested_document(subdocuments: int = 367_000) -> RawBSONDocument:
    """Return a document without `_id`. The default size is 15.7 MB."""
    items = [{"n": number, "name": "an item", "ok": True} for number in range(subdocuments)]
    return RawBSONDocument(bson.encode({"items": items}))


def write_transaction(client: Client, megabytes: int = 48, character: str = "x") -> None:
    """Commit a transaction of 1 MB documents, without retrying it."""
    document: dict[str, Any] = {"text": character * 1_000_000}
    with client.start_session() as session, session.start_transaction():
        for _ in range(megabytes):
            client.busy.transactions.insert_one(dict(document), session=session)
