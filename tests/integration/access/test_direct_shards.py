"""Direct connections to the shards of a cluster with authentication."""

from __future__ import annotations

import json

import pytest

from e2e.dashboard.dashboards import Dashboard
from integration.access import direct_shards
from integration.access.conftest import deployment, logged_in
from integration.sync.harness import Sync
from support.backup_kit import good
from support.errors import code_of
from support.key_file_kit import initiate, key_flags
from support.manual_cluster import ByHand
from support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def cluster(tmp_path):
    cluster = ByHand(tmp_path, flags=("--auth", *key_flags(tmp_path)))
    with cluster.running():
        for name in cluster.servers:
            initiate(cluster, name)
        yield cluster


def test_a_shard_refuses_what_mongodb_does(cluster):
    with logged_in(cluster.router, "root") as router:
        found = direct_shards.refusals(router, [cluster.host("a"), cluster.host("b")])
    recorded = direct_shards.FILE.read_text(encoding="utf-8").splitlines()[2:]
    assert set(found) == {line for line in recorded if "analyzeShardKey" not in line}


def test_an_application_loses_its_access_with_the_second_shard(cluster, tmp_path):
    shard = cluster.servers["a"]
    with (
        logged_in(cluster.router, "root") as router,
        logged_in(shard, "root") as root,
        logged_in(cluster.servers["b"], "root") as other,
        logged_in(shard, "app") as app,
    ):
        root.admin.command("createUser", "app", pwd="p", roles=["readWriteAnyDatabase"])
        for client in (router, root, other):
            client.admin.command("createUser", "tool", pwd="p", roles=["backup", "clusterMonitor"])
        app.shop.create_collection("o")
        router.admin.command("addShard", cluster.host("a"))
        for _ in range(40):  # so that both take the fast path
            app.shop.o.insert_one({})
        for _ in range(40):
            app.shop.o.find_one({"_id": 1})
        router.admin.command("addShard", cluster.host("b"))
        assert code_of(app.shop.o.insert_one, {}) == code_of(app.shop.o.find_one, {"_id": 1}) == 13
        with app.start_session() as session:
            session.start_transaction()
            assert code_of(app.shop.o.delete_many, {}, session=session) == 13
        login = "--username", "tool", "--password", "p"
        for server in (cluster.router, shard):
            good("backup", str(tmp_path / f"backup{server.port}"), "--uri", server.uri, *login)
            assert "PRIMARY" in good("status", f"127.0.0.1:{server.port}", *login).upper()
        shard.stop()
        shard.start()
        wait_until(lambda: code_of(app.shop.o.insert_one, {}) == 13)
        root.admin.command("grantRolesToUser", "app", roles=["directShardOperations"])
        assert app.shop.o.count_documents({}) == 40


def fill_two_shards(cluster, roles):
    """Spread `shop.o` over both shards, and create the user `tool` on the router and on each."""
    for server in (cluster.router, cluster.servers["a"], cluster.servers["b"]):
        with logged_in(server, "root") as root:
            root.admin.command("createUser", "tool", pwd="p", roles=roles)
    with logged_in(cluster.router, "root") as root:
        for name in "ab":
            root.admin.command("addShard", cluster.host(name))
        root.admin.command("shardCollection", "shop.o", key={"_id": "hashed"})
        root.shop.o.insert_many({"_id": n} for n in range(20))


def test_the_dashboard_needs_no_direct_access(cluster):
    fill_two_shards(cluster, ["clusterMonitor", "readAnyDatabase"])
    with Dashboard(cluster.router.uri) as dashboard:
        login = json.dumps({"user": "tool", "password": "p"}).encode()
        cookie = dashboard.send("POST", "/api/login", login)[1]["Set-Cookie"]
        dashboard.headers["Cookie"] = cookie.partition(";")[0]
        wait_until(lambda: not dashboard.ask("news")["loading"])
        news = dashboard.ask("news")
        members = [member for one in news["sets"] for member in one["members"]]
        assert [(one["role"], one["connections"] > 0) for one in members] == [("PRIMARY", True)] * 3
        assert not news["gaps"]["servers"]
        assert len(dashboard.ask("documents", db="shop", collection="o")["documents"]) == 20


def test_a_sync_needs_no_direct_access(cluster, tmp_path):
    fill_two_shards(cluster, ["readAnyDatabase", "backup"])
    with deployment("two shards", tmp_path / "target") as target, logged_in(target, "root") as new:
        roles = [
            "readWriteAnyDatabase",
            "dbAdminAnyDatabase",
            "clusterManager",
            "backup",
            "restore",
        ]
        new.admin.command("createUser", "tool", pwd="p", roles=roles)
        uris = (f"mongodb://tool:p@127.0.0.1:{one.port}/" for one in (cluster.router, target))
        sync = Sync(tmp_path / "sync", *uris, "--users")
        sync.copy_and_stop()
        with logged_in(cluster.router, "root") as old:
            old.admin.command("createUser", "app", pwd="p", roles=["readWriteAnyDatabase"])
            old.shop.o.delete_many({"_id": {"$gte": 10}})
            old.shop.o.update_many({}, {"$set": {"n": 1}})
            old.shop.o.create_index("n")
            old.shop.before.insert_one({})
            old.shop.before.rename("after")
            old.gone.c.insert_one({})
            old.drop_database("gone")
        sync.commit()
        with logged_in(target, "app") as app:
            assert sorted(app.shop.o.distinct("_id", {"n": 1})) == list(range(10))
            assert sorted(app.shop.list_collection_names()) == ["after", "o"]


def test_only_privileged_users_bypass_cluster_settings(cluster):
    slow = [{"$group": {"_id": {"$sum": {"$range": [0, "$n"]}}}}]
    with logged_in(cluster.router, "root") as root, logged_in(cluster.router, "app") as app:
        root.admin.command("addShard", cluster.host("a"))
        root.admin.command("createUser", "app", pwd="p", roles=["readWriteAnyDatabase"])
        root.shop.o.insert_many({"n": 20_000} for _ in range(300))
        root.admin.command({"setUserWriteBlockMode": 1, "global": True})
        assert code_of(app.shop.o.delete_one, {}) == 371
        assert root.shop.o.delete_one({}).deleted_count == 1
        root.admin.command("setClusterParameter", {"defaultMaxTimeMS": {"readOperations": 1}})
        assert code_of(app.shop.o.aggregate, slow) == 50
        assert len(root.shop.o.aggregate(slow).to_list()) == 1
