"""Real members that start with a damaged file copy the data of their replica set."""

import pytest
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from support.backup_kit import up
from support.replication_kit import Replicas
from support.waiting import wait_until

pytestmark = pytest.mark.long
DOCUMENTS = [{"_id": n, "name": f"name{n}"} for n in range(100)]


def damage(member):
    (path,) = member.glob("data/db/c/*")
    path.write_bytes(path.read_bytes().replace(b"name50", b"nome50"))
    return path.read_bytes()


def has_healed(member, content):
    return [path.read_bytes() for path in member.glob("damaged/1/data/db/c/*")] == [content]


def read(client):
    try:
        return list(client.db.c.find())
    except PyMongoError:
        return None


@pytest.mark.parametrize("role", ["shardsvr", "configsvr"])
def test_a_member_heals_with_authentication(tmp_path, role):
    key = tmp_path / "key"
    key.write_text("secret" * 8)
    key.chmod(0o600)
    login = {"username": "root", "password": "pw"}
    with Replicas(tmp_path, 3, "--auth", "--keyFile", str(key), role=role) as replicas:
        replicas.initiate()
        primary = replicas.direct(replicas.primary())
        primary.admin.command("createUser", "root", pwd="pw", roles=["root"])
        replicas.client(w=3, **login).db.c.insert_many(DOCUMENTS)
        replicas.members[2].stop()
        content = damage(tmp_path / "m2")
        replicas.members[2].start()
        wait_until(lambda: has_healed(tmp_path / "m2", content))
        wait_until(lambda: read(replicas.direct(2, **login)) == DOCUMENTS)


@pytest.mark.parametrize("flags", [("--replset", "rs0"), ("--shards", "1")])
def test_the_members_of_psdb_up_heal(tmp_path, flags):
    flags = (*flags, "--replicas", "3")
    with up(tmp_path, *flags) as uri, MongoClient(uri, w=3) as client:
        client.db.c.insert_many(DOCUMENTS)
    member = min(tmp_path.glob("*/data/db")).parents[1]
    content = damage(member)
    with up(tmp_path, *flags) as uri, MongoClient(uri, w=3) as client:
        wait_until(lambda: has_healed(member, content))
        client.db.c.insert_one({"_id": 100})
        assert read(client) == [*DOCUMENTS, {"_id": 100}]
