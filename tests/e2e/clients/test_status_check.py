"""`psdb status --check`, and the findings that `psdb status` prints."""

from __future__ import annotations

import shutil

import pytest

from e2e.cluster.up import Cluster
from psdb.testing import Standalone
from support.forking import run_psdb
from support.replication_kit import Replicas
from support.waiting import wait_until


def check(*arguments):
    done = run_psdb("status", "--check", *arguments)
    return done.returncode, done.stdout + done.stderr


def test_the_default_cluster_passes(server):
    code, text = check(server.uri)
    assert (code, text.splitlines()[-1]) == (0, "Every set can commit a write.")


@pytest.mark.long
def test_the_printed_command_recovers_a_set_that_lost_a_voter(tmp_path):
    with Replicas(tmp_path, 2) as replicas:
        code, text = check(replicas.hosts[0])
        assert (code, "rs.initiate()" in text) == (1, True)
        replicas.initiate()
        wait_until(lambda: check(replicas.hosts[1])[0] == 0, "the check passes")
        admin, lost = replicas.direct(0).admin, replicas.members[1]
        lost.stop()
        wait_until(lambda: not admin.command("hello")["isWritablePrimary"], "it steps down")
        shutil.rmtree(lost.dbpath)
        lost.start()
        wait_until(lambda: "no longer at" in str(admin.command("replSetGetStatus")), "the cause")
        code, text = check(replicas.hosts[0])
        assert code == 1
        assert f"On {replicas.hosts[0]}: rs.reconfig(rs.conf(), {{force: true}})" in text
        assert "rs.initiate()" not in text
        admin.command("replSetReconfig", admin.command("replSetGetConfig")["config"], force=True)
        wait_until(lambda: check(replicas.hosts[0])[0] == 0, "the check passes")


@pytest.mark.long
def test_shards_that_lack_the_user_are_checked_through_the_router(tmp_path):
    login = ("--username", "root", "--password", "secret")
    with Cluster(tmp_path / "data", "--shards", "2", "--auth") as cluster:
        cluster.client().admin.command("createUser", "root", pwd="secret", roles=["root"])
        code, text = check(cluster.uri, *login)
        assert code == 0, text
        assert "does not reply" not in text
        assert "WARNING" not in text
        cluster.client(username="root", password="secret").admin.command("fsync", lock=True)
        code, text = check(cluster.uri, *login)
        assert (code, "fsyncUnlock" in text) == (1, True)
        cluster.client(username="root", password="secret").admin.command("fsyncUnlock")
        code, text = check(cluster.addresses("shard0")[0])
        assert (code, "the login is refused" in text) == (1, True)


@pytest.mark.long
def test_another_server_at_a_members_address_does_not_pass(tmp_path):
    with Replicas(tmp_path, 2) as replicas:
        replicas.initiate()
        wait_until(lambda: check(replicas.hosts[0])[0] == 0, "the check passes")
        admin, lost = replicas.direct(0).admin, replicas.members[1]
        lost.stop()
        wait_until(
            lambda: not admin.command("replSetGetStatus")["members"][1]["health"], "it is down"
        )
        with Standalone(port=lost.port):
            assert check(replicas.hosts[0])[0] == 1
            code, text = check(f"mongodb://{replicas.hosts[1]},{replicas.hosts[0]}/?replicaSet=rs0")
        assert (code, "is not a member of the replica set rs0" in text) == (1, True)
