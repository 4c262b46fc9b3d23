"""A deployment of a release before the latest is stopped, and then started on the new version.

Its servers cannot work with the new ones, which refuse them and name that upgrade path.
"""

from __future__ import annotations

from contextlib import ExitStack
from datetime import datetime
from itertools import pairwise

import pytest
from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient, WriteConcern

from e2e.formats.deployments import (
    ask,
    is_primary,
    restart_upgraded,
    start_cluster,
    start_set,
    write_and_retry,
)
from psdb.client.target import Target
from psdb.status.report import collect
from psdb_base.encoding.bson_codec import encode
from psdb_wire.protocol import UPGRADE_PATH
from support.forking import PSDB
from support.releases import LATEST, RELEASES, checkout_of
from support.servers import Server
from support.waiting import wait_until
from support.wire_kit import parse_exactly

OLDER = [version for version in RELEASES if version != LATEST]


def start_member(stack, release, path, set_name):
    member = Server(["shardsvr", "--replSet", set_name, "--dbpath", str(path)], path)
    member.wrapper, member.program = release, ("-P", *PSDB)
    return stack.enter_context(member)


def assert_refused(reply):
    assert "a server of an older version" in reply["errmsg"], reply
    assert UPGRADE_PATH in reply["errmsg"]


def reported_as_old(address):
    """Return the servers for which `psdb status` names the upgrade path."""
    found = collect(Target.parse(address))["findings"]
    return {
        one["member"]
        for one in found
        if (one["kind"], one["remedy"]) == ("oldVersion", UPGRADE_PATH)
    }


@pytest.mark.long
def test_a_set_refuses_a_new_member_that_is_too_old(tmp_path):
    with ExitStack() as stack:
        new = start_member(stack, (), tmp_path / "new", "rs0")
        old = start_member(
            stack, checkout_of(RELEASES[OLDER[0]], tmp_path), tmp_path / "old", "rs0"
        )
        rows = [{"_id": n, "host": f"127.0.0.1:{one.port}"} for n, one in enumerate((new, old))]
        config = {"_id": "rs0", "members": rows}
        replies = [ask(new, {"replSetInitiate": config}, check=False)]
        ask(new, {"replSetInitiate": config | {"members": rows[:1]}})
        wait_until(lambda: is_primary(new))
        for force in (False, True):
            change = {"replSetReconfig": config | {"version": 9}, "force": force}
            replies.append(ask(new, change, check=False))
        for reply in replies:
            assert_refused(reply)
            assert reply["code"] == 188
        assert len(ask(new, "replSetGetConfig")["config"]["members"]) == 1


@pytest.mark.long
def test_a_set_that_is_upgraded_in_part_names_its_old_members(tmp_path):
    with ExitStack() as stack:
        members, hosts = start_set(stack, checkout_of(RELEASES[OLDER[0]], tmp_path), tmp_path)
        c = stack.enter_context(MongoClient(hosts, replicaSet="rs0", w="majority")).d.c
        c.insert_one({"_id": 0})
        for number, member in enumerate(members[:2], 1):
            restart_upgraded(member)
            for host in hosts:
                wait_until(
                    lambda h=host, n=number: reported_as_old(h) == set(hosts[n:]),
                    "the status names them",
                    seconds=60,
                )
            wait_until(
                lambda n=number: c.replace_one({"_id": n}, {}, upsert=True),
                "a majority writes",
                seconds=60,
            )
        restart_upgraded(*members)
        c.with_options(write_concern=WriteConcern(3)).insert_one({"_id": 3})
        assert c.distinct("_id") == [0, 1, 2, 3]
        assert not reported_as_old(hosts[0])


@pytest.mark.long
def test_a_cluster_refuses_a_shard_that_is_too_old(tmp_path):
    with ExitStack() as stack:
        release = checkout_of(RELEASES[OLDER[0]], tmp_path)
        sets, hosts, routers = start_cluster(stack, release, tmp_path)
        router, insert = routers[0], {"insert": "c", "documents": [{}]}
        ask(router, {"addShard": hosts["a"]})
        ask(router, insert, "d")
        restart_upgraded(sets["config"], *routers)
        wait_until(lambda: is_primary(sets["config"]))
        assert_refused(ask(router, {"addShard": hosts["b"]}, check=False))
        old = {f"127.0.0.1:{sets['a'].port}"}
        wait_until(lambda: reported_as_old(f"127.0.0.1:{router.port}") == old, seconds=60)
        assert_refused(ask(router, {"count": "c"}, "d", check=False))
        restart_upgraded(*sets.values(), *routers)
        wait_until(lambda: all(map(is_primary, sets.values())))
        ask(router, {"addShard": hosts["b"]})
        assert ask(router, {"count": "c"}, "d")["n"] == 1


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("version", OLDER)
def test_a_stopped_cluster_keeps_its_tokens_and_retries_and_is_repaired(version, tmp_path):
    with ExitStack() as stack:
        sets, hosts, routers = start_cluster(
            stack, checkout_of(RELEASES[version], tmp_path), tmp_path
        )
        client = stack.enter_context(MongoClient(routers[0].uri))
        db, admin = client.shop, client.admin
        for name in "ab":
            admin.command("addShard", hosts[name])
        admin.command("enableSharding", "shop", primaryShard="a")
        admin.command("shardCollection", "shop.old", key={"_id": 1})
        db.old.create_index("t", expireAfterSeconds=1)
        for shard in "ba":
            admin.command("moveChunk", "shop.old", find={"_id": 0}, to=shard, _waitForDelete=True)
        db.old.drop_index("t_1")
        db.old.insert_one({"_id": 0, "t": datetime(2000, 1, 1)})
        with db.watched.watch() as stream:
            db.watched.insert_many({"_id": key} for key in (1.5, "a", {"b": [2]}, 0))
            tokens = [next(stream)["_id"] for _ in range(4)]
        admin.command("shardCollection", "shop.retried", key={"k": 1})
        write_and_retry(routers[0], 1)

        def indexes_on_b():
            reply = ask(sets["b"], {"listIndexes": "old"}, "shop")
            return [row["name"] for row in reply["cursor"]["firstBatch"]]

        if version == "0.3.0":
            assert indexes_on_b() == ["_id_", "t_1"]
        restart_upgraded(*sets.values(), *routers)
        wait_until(db.old.find_one, "the client has reconnected")
        admin.command("moveChunk", "shop.retried", find={"k": 1}, to="b", _waitForDelete=True)
        write_and_retry(routers[0], 2)
        for token, following in pairwise(tokens):
            with db.watched.watch(resume_after=token) as stream:
                assert next(stream)["_id"] == following
        wait_until(client.config.repairs.find_one, "leftovers have been looked for", seconds=60)
        assert indexes_on_b() == ["_id_"]
        cluster_id = client.config.version.find_one()["clusterId"]
        assert [ask(sets[name], "shardingState")["clusterId"] for name in "ab"] == [cluster_id] * 2
        admin.command("moveChunk", "shop.old", find={"_id": 0}, to="b")
        assert db.old.count_documents({}) == 1
        report = admin.command("checkMetadataConsistency", checkIndexes=True)
        assert report["cursor"]["firstBatch"] == []


@pytest.mark.long
def test_migrations_keep_the_documents_that_a_release_placed_by_their_last_values(tmp_path):
    def raw(text):
        return RawBSONDocument(encode(parse_exactly(text)))

    with ExitStack() as stack:
        release = checkout_of(RELEASES["0.6.0"], tmp_path)
        sets, hosts, routers = start_cluster(stack, release, tmp_path)
        client = stack.enter_context(MongoClient(routers[0].uri))
        c, admin = client.d.c, client.admin
        for name in "ab":
            admin.command("addShard", hosts[name])
        admin.command("balancerStop")
        admin.command("enableSharding", "d", primaryShard="a")
        admin.command("shardCollection", "d.c", key={"k": 1})
        c.insert_many([{"_id": 0, "k": 0}, raw('{"_id": 1, "k": 150, "k": 1}')])
        c.insert_one(raw('{"_id": 0, "k": 1, "_id": 2}'))
        admin.command("split", "d.c", middle={"k": 100})
        admin.command("moveChunk", "d.c", find={"k": 100}, to="b")
        restart_upgraded(*sets.values(), *routers)
        wait_until(lambda: all(map(is_primary, sets.values())))
        ask(sets["a"], {"setParameter": 1, "orphanCleanupDelaySecs": 0})
        wait_until(lambda: not ask(sets["a"], {"count": "rangeDeletions"}, "config")["n"])
        assert admin.command("psdbRecoverStranded", "d.c")["restored"] == 1
        c.insert_one(raw('{"_id": 3, "k": 1, "k": 150}'))
        admin.command("moveChunk", "d.c", find={"k": 0}, to="b", _waitForDelete=True)
        assert sorted(each["_id"] for each in c.find()) == [0, 1, 2, 3]
        assert admin.command("checkMetadataConsistency")["cursor"]["firstBatch"] == []
        with c.watch() as stream:
            c.delete_many({"_id": 2})
            assert next(stream)["documentKey"] == {"k": 1, "_id": 2}


@pytest.mark.long
def test_documents_that_a_release_stranded_are_recovered(tmp_path):
    at = datetime(2020, 1, 1)
    documents = [{"_id": k, "k": k, "at": at} for k in range(1500)]
    documents[0] |= {"loc": {"type": "Point", "coordinates": [1, 2]}, "t": "word"}
    documents[1]["large"] = "x" * 16_000_000
    indexes = {"geo": ("loc", "2dsphere"), "text": ("t", "text")}
    with ExitStack() as stack:
        sets, hosts, routers = start_cluster(
            stack, checkout_of(RELEASES["0.5.0"], tmp_path), tmp_path
        )
        client = stack.enter_context(MongoClient(routers[0].uri))
        db, admin = client.d, client.admin
        for name in "ab":
            admin.command("addShard", hosts[name])
        admin.command("balancerStop")
        admin.command("enableSharding", "d", primaryShard="a")
        for name, field in indexes.items():
            db[name].create_index([("k", 1), field])
            admin.command("shardCollection", f"d.{name}", key={"k": 1})
            db[name].insert_many(documents)
            move = {"moveChunk": f"d.{name}", "find": {"k": 0}, "to": "b"}
            admin.command(move, _waitForDelete=name == "text")
            assert db[name].count_documents({}) == 1
        restart_upgraded(*sets.values(), *routers)
        wait_until(db.geo.find_one, "the client has reconnected")
        rows = admin.cursor_command("checkMetadataConsistency")
        counts = [row["details"]["count"] for row in rows if row["type"] == "StrandedDocuments"]
        assert counts == [1499] * len(indexes)
        for name in indexes:
            assert admin.command("psdbRecoverStranded", f"d.{name}")["restored"] == 1499
            assert list(db[name].find().sort("_id")) == documents
            db[name].create_index("k")
        assert not list(admin.cursor_command("checkMetadataConsistency"))
