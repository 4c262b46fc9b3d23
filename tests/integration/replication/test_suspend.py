"""All members are suspended for longer than the election timeout, as on a sleeping laptop."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

import pytest

from support.replication_kit import Replicas
from support.waiting import wait_until

ASLEEP_SECONDS = 6.0
BACK_SECONDS_MAX = 10.0


@pytest.mark.long
def test_a_set_recovers_after_all_its_processes_were_suspended(tmp_path: Path) -> None:
    with Replicas(tmp_path, 3) as replicas:
        replicas.initiate()
        client = replicas.client()
        client.t.c.insert_one({"_id": 0})
        cursor = client.t.c.find({}, batch_size=1)
        processes = [one.process.pid for one in replicas.members if one.process is not None]
        for pid in processes:
            os.kill(pid, signal.SIGSTOP)
        time.sleep(ASLEEP_SECONDS)
        for pid in processes:
            os.kill(pid, signal.SIGCONT)
        second = {"_id": 1}
        wait_until(
            lambda: client.t.c.replace_one(second, second, upsert=True).acknowledged,
            seconds=BACK_SECONDS_MAX,
        )
        assert next(cursor)["_id"] == 0
        wait_until(replicas.settled)
        assert client.t.c.count_documents({}) == 2
