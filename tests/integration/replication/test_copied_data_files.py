"""Resynchronizing a member by copying another member's data files, with real processes."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from pymongo.errors import OperationFailure

from support.replication_kit import Client, Replicas
from support.waiting import wait_until


@pytest.mark.long
def test_a_member_starts_from_a_copy_of_another_members_files(tmp_path: Path) -> None:
    with Replicas(tmp_path, 3) as replicas:
        replicas.initiate()
        client = replicas.client(w=3)
        client.t.c.insert_many([{"_id": number} for number in range(100)])
        primary = replicas.primary()
        target, source = [number for number in range(3) if number != primary]
        for number in (target, source):
            replicas.members[number].stop()
        shutil.rmtree(tmp_path / f"m{target}")
        shutil.copytree(tmp_path / f"m{source}", tmp_path / f"m{target}")
        replicas.members[source].start()
        replicas.members[target].start()
        replicas.primary()
        client.t.c.insert_one({"_id": 100})

        def all_have_it() -> bool:
            counts = [
                replicas.direct(number).t.get_collection("c").count_documents({})
                for number in range(3)
            ]
            return counts == [101] * 3

        wait_until(all_have_it)
        config = client.admin.command("replSetGetConfig")["config"]
        assert [row["host"] for row in config["members"]] == replicas.hosts
        wait_until(lambda: _states(client) == ["PRIMARY", "SECONDARY", "SECONDARY"])

        # A second name for the same server is rejected, and does not create another member.
        # separate configuration versions give the copy its id and then its vote
        config["version"] += 10
        for number in range(3):
            alias = replicas.hosts[number].replace("127.0.0.1", "localhost")
            row = {"_id": 9, "host": alias, "votes": 0, "priority": 0}
            changed = {**config, "members": [*config["members"], row]}
            with pytest.raises(OperationFailure, match="are the same server"):
                client.admin.command("replSetReconfig", changed)
        assert _states(client) == ["PRIMARY", "SECONDARY", "SECONDARY"]


def _states(client: Client) -> list[str]:
    members = client.admin.command("replSetGetStatus")["members"]
    return sorted(row["stateStr"] for row in members)
