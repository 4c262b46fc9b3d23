"""Workers lose no job of a cross-shard queue while chunks move and primaries are killed."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import cycle
from threading import Event

import pytest
from pymongo import MongoClient

from support.chunk_mover import moving_chunks
from support.manual_cluster import SETS, ByHand
from support.servers import Server
from support.slices import WHOLE
from support.waiting import wait_until

JOBS, KILLS = (5000, 6) if WHOLE else (600, 3)


def produce(db, numbers, is_over):
    def enqueue(session):
        db.jobs.insert_one({"_id": n}, session=session)
        db.orders.insert_one({"_id": f"order {n}", "done": 0}, session=session)

    with db.client.start_session() as session:
        for n in numbers:  # noqa: B007 -- `enqueue` reads it
            if not is_over.is_set():
                session.with_transaction(enqueue)


def work(db, taken, is_over):
    """Take jobs, with the driver's defaults and no retries beyond its own."""
    while not is_over.is_set():
        if (job := db.jobs.find_one_and_delete({})) is not None:
            result = db.orders.update_one({"_id": f"order {job['_id']}"}, {"$inc": {"done": 1}})
            assert result.matched_count == 1, job
            taken.append(job["_id"])


@pytest.mark.long
@pytest.mark.timeout(2400)
def test_each_job_finds_its_order(tmp_path):
    cluster, taken, is_over = ByHand(tmp_path, members=3), [], Event()
    second = Server(["router", "--configdb", cluster.host("config")], tmp_path / "second")
    with cluster.running() as client, second, MongoClient(second.uri) as other:
        cluster.initiate()
        for name in ("jobs", "orders"):
            client.admin.command("shardCollection", f"shop.{name}", key={"_id": "hashed"})
            for middle in (-(2**62), 2**62):
                client.admin.command("split", f"shop.{name}", middle={"_id": middle})
        with ThreadPoolExecutor(4) as pool, moving_chunks(client) as moves:
            tasks = []
            for first, db in enumerate((client.shop, other.shop)):
                tasks.append(pool.submit(produce, db, range(first, JOBS, 2), is_over))
                tasks.append(pool.submit(work, db, taken, is_over))

            def has_taken(count):
                return any(task.done() and task.result() for task in tasks) or len(taken) >= count

            try:
                for step, name in zip(range(1, KILLS + 1), cycle(SETS)):
                    count = JOBS * step // (KILLS + 1)
                    wait_until(
                        partial(has_taken, count), "jobs are taken", seconds=400, strict=True
                    )
                    cluster.kill_primary(name)
                wait_until(partial(has_taken, JOBS), "all jobs are taken", seconds=400, strict=True)
            finally:
                is_over.set()
        assert len(moves) > KILLS
        assert sorted(taken) == list(range(JOBS))
        assert client.shop.orders.count_documents({"done": 1}) == JOBS
        assert client.shop.jobs.count_documents({}) == 0
