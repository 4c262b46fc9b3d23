"""Enabling authentication on a replica set by a rolling restart, without downtime."""

from __future__ import annotations

import os
import threading
from pathlib import Path

import pytest
from pymongo.errors import OperationFailure, PyMongoError

from psdb.directory.key_file import write_key
from support.replication_kit import Replicas
from support.waiting import wait_until


@pytest.mark.long
def test_a_key_file_is_enabled_by_a_rolling_restart(tmp_path: Path) -> None:
    key = tmp_path / "key"
    write_key(key, os.urandom)
    replicas = Replicas(tmp_path, 3)
    written: list[int] = []
    ended = threading.Event()

    def write() -> None:
        """Write continuously, except while the set elects a new primary."""
        client = replicas.client(username="root", password="p")
        while not ended.is_set():
            row = {"_id": len(written)}
            wait_until(lambda row=row: client.test.things.replace_one(row, row, upsert=True))
            written.append(1)

    def restart(number: int, *flags: str) -> None:
        member = replicas.members[number]
        member.stop()
        member.arguments = [*replicas.members[number].arguments[:5], "--keyFile", str(key), *flags]
        member.start()
        wait_until(
            lambda: (
                replicas.direct(number).admin.command("hello").get("secondary")
                or replicas.direct(number).admin.command("hello")["isWritablePrimary"]
            )
        )

    with replicas:
        replicas.initiate()
        replicas.client().admin.command("createUser", "root", pwd="p", roles=["root"])
        failures: list[Exception] = []

        def tell() -> None:
            try:
                write()
            except (AssertionError, PyMongoError) as error:
                failures.append(error)

        writer = threading.Thread(target=tell)
        writer.start()
        for flags in (["--transitionToAuth"], ["--auth"]):
            for number in range(3):
                restart(number, *flags)
                replicas.primary()
        count = len(written)
        wait_until(lambda: len(written) > count or failures)
        ended.set()
        writer.join()
        assert not failures
        with pytest.raises(OperationFailure, match="requires authentication"):
            replicas.client().test.things.find_one()
        root = replicas.client(username="root", password="p")
        assert root.test.things.count_documents({}) == len(written)
