"""`psdb shell`: the server that it reaches, and the options that apply."""

from __future__ import annotations

import json

import pytest

from e2e.cluster.up import Cluster
from support.replication_kit import Replicas
from support.servers import Server
from support.shells import shell

pytestmark = pytest.mark.long


def test_one_address_is_a_direct_connection(tmp_path):
    with Server(["shardsvr", "--replSet", "rs0", "--dbpath", str(tmp_path)], tmp_path) as member:
        address = f"127.0.0.1:{member.port}"
        for target in (address, f"mongodb://{address}/?directConnection=true"):
            assert '"isWritablePrimary": false' in shell(target, text="db.hello()").stdout
        done = shell(f"mongodb://{address}/?replicaSet=rs0&serverSelectionTimeoutMS=100")
        assert "cannot reach the server" in done.stderr
        assert "Unknown option" in shell(f"mongodb://{address}/?nonsense=1").stderr


def value(*words):
    done = shell(*words[:-1], "--json=relaxed", "--eval", words[-1])
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def test_an_ipv6_address(tmp_path):
    with Server(["shardsvr", "--ipv6", "--dbpath", str(tmp_path)], tmp_path) as server:
        for host in ("::1", "[::1]", f"[::1]:{server.port}"):
            assert value("--host", host, "--port", server.port, "d", "db.getName()") == "d"
        assert value(f"[::1]:{server.port}/d", "db.getName()") == "d"


def test_the_helpers_and_options_of_a_replica_set(tmp_path):
    with Replicas(tmp_path, 2) as replicas:
        first, second = replicas.hosts
        setup = f"""use admin
            rs.initiate({{_id: "rs0", members: [{{_id: 0, host: "{first}"}}]}})
            while (!db.hello().isWritablePrimary) sleep(50)
            rs.add({{host: "{second}", priority: 0}})
            while (rs.status().members[1].stateStr != "SECONDARY") sleep(50)
            rs.printSecondaryReplicationInfo()"""
        assert f"source: {second}" in shell(first, text=setup).stdout
        uri = f"mongodb://{second}/?replicaSet=rs0"
        assert value(f"{uri}&w=2", "db.c.insertOne({}); db.hello().me") == first
        assert value(second, "[db.hello().me, db.c.find().itcount()]") == [second, 1]
        commands = 'create shop.d\ninsert {_id: 7}\nquery lambda d: d["_id"] > 5\ndb.hello().me'
        assert shell(second, text=commands).stdout.endswith(f'{{"_id": 7}}\n"{second}"\n')
        assert "?replicaSet=" in shell(f"{second}/?directConnection=true", text=commands).stderr
        host = "db.c.aggregate({$collStats: {}}).next().host.split(':')[1]"
        assert value(f"{uri}&readPreference=secondary", host) == second.split(":")[1]
        for write in ("db.c.insertOne({})", "db.createCollection('d')"):
            assert "Not enough" in shell(f"{uri}&w=5", "--eval", write).stderr
        assert value(first, f"rs.remove('{second}'); rs.conf().members.length") == 1


def test_the_helpers_of_a_sharded_cluster(tmp_path):
    with Cluster(tmp_path / "data", "--shards", "2") as cluster:
        script = """sh.stopBalancer()
            const [a, b] = sh.listShards().map(shard => shard._id)
            sh.enableSharding("shop", a)
            sh.shardCollection("shop.c", {k: 1})
            sh.splitAt("shop.c", {k: 0})
            sh.moveChunk("shop.c", {k: 0}, b)
            sh.addShardToZone(b, "east")
            sh.updateZoneKeyRange("shop.c", {k: 0}, {k: MaxKey}, "east")
            sh.disableBalancing("shop.c")
            sh.status()"""
        status = value(cluster.uri, script)
    described = status["databases"][0]["collections"]["shop.c"]
    assert [row["nChunks"] for row in described["chunkMetadata"]] == [1, 1]
    assert (described["tags"][0]["tag"], described["balancing"]) == ("east", False)
    assert status["balancer"]["Currently enabled"] == "no"


def test_logins(tmp_path):
    with Server(["shardsvr", "--auth", "--dbpath", str(tmp_path)], tmp_path) as server:
        setup = """use admin
            db.createUser({user: "root", pwd: "a", roles: ["root"]})
            db.auth("root", "a")
            use shop
            db.createUser({user: "ann", pwd: "b", roles: ["read"]})
            db.logout()
            db.c.findOne()"""
        assert "line 7: MongoServerError" in shell(server.uri, text=setup).stderr
        who = "db.runCommand('connectionStatus').authInfo.authenticatedUsers[0].db"
        assert value(f"{server.uri}shop", "-u", "root", "-p", "a", who) == "admin"
        for suffix in ("shop", "?authSource=shop"):
            assert value(server.uri + suffix, "-u", "ann", "-p", "b", who) == "shop"
        assert value(server.uri, f"db = connect('{server.uri}shop', 'ann', 'b'); {who}") == "shop"
