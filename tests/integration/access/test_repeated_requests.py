"""Repeated requests through a router with authentication and TLS, and the fast path of shards."""

from __future__ import annotations

import itertools
import uuid
from contextlib import ExitStack
from statistics import mean, pstdev

import bson
import pytest
from bson.binary import Binary
from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient, ReturnDocument

from e2e.cluster.up import Cluster
from integration.access.conftest import create_user
from integration.access.matrix import privilege
from support.certificates import Authority
from support.errors import code_of
from support.request_history import fast_path_uses

pytestmark = pytest.mark.long

REPEATS = 40
"""Enough for the shards' connections to learn a template."""
KEYS = 40
UNAUTHORIZED = 13
_names = itertools.count()


class Deployment:
    """Two routers and two shards. Each client has one connection, so it reuses its templates."""

    def __init__(self, cluster, authority, stack):
        self._stack = stack
        self._options = {"tls": True, "tlsCAFile": authority.file, "maxPoolSize": 1}
        self.routers = [
            f"127.0.0.1:{row['port']}" for row in cluster.processes() if "router" in row["name"]
        ]
        self.client(None).admin.command("createUser", "root", pwd="p", roles=["root"])
        self.root = self.client("root")

    def client(self, user, router=0):
        login = {"username": user, "password": "p"} if user else {}
        client = MongoClient(self.routers[router], **login, **self._options)
        return self._stack.enter_context(client)

    def sharded(self):
        """Return the name of a new collection in `db`, with half of its keys on each shard."""
        name, admin = f"c{next(_names)}", self.root.admin
        admin.command("shardCollection", f"db.{name}", key={"k": 1})
        admin.command("split", f"db.{name}", middle={"k": KEYS // 2})
        for key, shard in ((0, "shard0"), (KEYS, "shard1")):
            admin.command("moveChunk", f"db.{name}", find={"k": key}, to=shard, _waitForDelete=True)
        self.root.db[name].create_index("group")
        self.root.db[name].insert_many({"_id": k, "k": k, "group": k % 4} for k in range(KEYS))
        return name

    def user(self, name, actions="find insert remove update"):
        """Return a collection as seen by a new user, who has the same name."""
        create_user(self.root, name, {f"db.{name}": actions})
        return self.client(name).db[name]


@pytest.fixture(scope="module")
def deployment(tmp_path_factory):
    authority = Authority.new(tmp_path_factory.mktemp("certificates"))
    authority.issue("server", unit="servers")
    flags = [
        *("--auth", "--shards", "2", "--routers", "2", "--tlsMode", "requireTLS"),
        *("--tlsCertificateKeyFile", str(authority.directory / "server.pem")),
        *("--tlsCAFile", authority.file, "--tlsAllowConnectionsWithoutCertificates"),
    ]
    with Cluster(tmp_path_factory.mktemp("data") / "data", *flags) as cluster, ExitStack() as stack:
        found = Deployment(cluster, authority, stack)
        found.root.admin.command("balancerStop")
        yield found


def targeted_read(c, n):
    assert c.find_one({"k": n % KEYS})["_id"] == n % KEYS


def merged_read(c, n):
    found = c.find({"group": n % 4}, {"k": 1}).sort("k", -1).limit(7)
    assert [each["k"] for each in found] == list(range(KEYS - 4 + n % 4, 0, -4))[:7]


def split_pipeline(c, n):
    keys = range(n % 4, KEYS, 4)
    names = ("avg", "max", "push", "stdDevPop", "sum")
    group = {"_id": None, **{name: {f"${name}": "$k"} for name in names}}
    (found,) = c.aggregate([{"$match": {"group": n % 4}}, {"$group": group}])
    assert (found["avg"], found["max"], found["sum"]) == (mean(keys), max(keys), sum(keys))
    assert (sorted(found["push"]), found["stdDevPop"]) == (list(keys), pytest.approx(pstdev(keys)))


def insert(c, n):
    c.insert_one({"k": n % KEYS + 0.5})


def split_insert(c, n):
    documents = [{"k": k + 0.5, "batch": n} for k in (1, 2, KEYS - 1, 3)]
    assert len(c.insert_many(documents).inserted_ids) == 4


def update(c, n):
    assert c.update_one({"k": n % KEYS}, {"$inc": {"n": 1}}).modified_count == 1


def keyless_update(c, n):
    assert c.update_one({"_id": n % KEYS}, {"$inc": {"n": 1}}).modified_count == 1


def find_and_modify(c, n):
    change, after = {"$set": {"n": n}}, ReturnDocument.AFTER
    assert c.find_one_and_update({"k": n % KEYS}, change, return_document=after)["n"] == n


def transaction(c, n):
    def statements(session):
        for key in (n % 2, KEYS - 1):
            assert c.update_one({"k": key}, {"$inc": {"n": 1}}, session=session).modified_count == 1

    with c.database.client.start_session() as session:
        session.with_transaction(statements)


REQUESTS = [
    *(targeted_read, merged_read, split_pipeline, insert, split_insert),
    *(update, keyless_update, find_and_modify, transaction),
]


def repeat(deployment, request, collection):
    before = fast_path_uses(deployment.root)
    for n in range(REPEATS):
        request(collection, n)
    assert fast_path_uses(deployment.root) - before >= REPEATS // 2


@pytest.mark.parametrize("request_", REQUESTS)
def test_a_revoked_privilege_and_a_dropped_user_take_effect(deployment, request_):
    name, admin = deployment.sharded(), deployment.root.admin
    collection = deployment.user(name)
    privileges = [privilege(f"db.{name}", "find insert update")]
    repeat(deployment, request_, collection)
    admin.command("revokePrivilegesFromRole", name, privileges=privileges)
    assert code_of(request_, collection, 0) == UNAUTHORIZED
    admin.command("grantPrivilegesToRole", name, privileges=privileges)
    repeat(deployment, request_, collection)
    admin.command("dropUser", name)
    assert code_of(request_, collection, 0) == UNAUTHORIZED


@pytest.mark.parametrize("request_", REQUESTS)
def test_a_chunk_that_another_router_moves_is_followed(deployment, request_):
    name, other = deployment.sharded(), deployment.client("root", router=1)
    collection = deployment.user(name)
    repeat(deployment, request_, collection)
    # The donor keeps the range as orphans, which a request with a stale version would see.
    other.admin.command("split", f"db.{name}", middle={"k": KEYS // 4})
    other.admin.command("moveChunk", f"db.{name}", find={"k": 0}, to="shard1")
    other.db[name].update_many({}, {"$set": {"moved": True}})
    count = other.db[name].count_documents({})
    repeat(deployment, request_, collection)
    assert all(collection.find_one({"k": k})["moved"] for k in range(KEYS))
    added = {insert: REPEATS, split_insert: 4 * REPEATS}.get(request_, 0)
    assert other.db[name].count_documents({}) == count + added
    increments = {update: 2 * REPEATS, keyless_update: 2 * REPEATS, transaction: 4 * REPEATS}
    if request_ in increments:
        assert sum(each.get("n", 0) for each in other.db[name].find()) == increments[request_]


@pytest.mark.parametrize("is_sharded", [False, True])
def test_the_varying_fields_of_a_repeated_request_are_authorized(deployment, is_sharded):
    name = deployment.sharded() if is_sharded else f"c{next(_names)}"
    deployment.root.db[name].insert_one({"k": -1})
    c = deployment.user(name, "find update")
    for _ in range(REPEATS):
        c.update_one({"k": -1}, {"$inc": {"n": 1}})
        c.find_one_and_update({"k": -1}, {"$inc": {"n": 1}})
        list(c.aggregate([{"$match": {"k": -1}}]))
        c.database.command({"find": name, "filter": {"k": -1}})
    change = {"k": -2}, {"$inc": {"n": 1}}
    assert code_of(c.update_one, *change, upsert=True) == UNAUTHORIZED
    assert code_of(c.find_one_and_update, *change, upsert=True) == UNAUTHORIZED
    assert code_of(c.find_one_and_delete, {"k": -1}) == UNAUTHORIZED
    assert code_of(c.aggregate, [{"$match": {"k": -1}}, {"$unionWith": "other"}]) == UNAUTHORIZED
    with_version = {"find": name, "filter": {"k": -1}, "databaseVersion": {}}
    assert code_of(c.database.command, with_version) == 40415
    assert c.find_one({"k": -1})["n"] == 2 * REPEATS


def test_the_layouts_of_other_drivers_are_prepared(deployment):
    name = deployment.sharded()
    db = deployment.user(name).database
    layouts = [
        lambda n: {"find": name, "limit": 1, "filter": {"k": n}, "singleBatch": True},
        lambda n: {"insert": name, "documents": [{"k": n}], "ordered": True},
        lambda n: {"update": name, "ordered": True, "updates": [{"q": {"k": n}, "u": {"k": n}}]},
        lambda n: {"findAndModify": name, "new": True, "query": {"k": n}, "update": {"k": n}},
    ]
    for layout in layouts:
        repeat(deployment, lambda db, n, layout=layout: db.command(layout(n)), db)
    assert db[name].count_documents({}) == KEYS + REPEATS


def test_a_filter_may_have_a_field_that_is_named_like_the_session(deployment):
    name = deployment.sharded()
    c, value = deployment.user(name), {"id": Binary(uuid.uuid4().bytes, 4)}
    c.insert_one({"_id": "x", "k": 1, "lsid": value})
    for _ in range(REPEATS):
        assert c.find_one({"k": 1, "lsid": value})["_id"] == "x"


def test_a_user_moves_a_document_to_another_shard(deployment):
    c = deployment.user(deployment.sharded())
    for n in range(REPEATS):
        old, new = (-1, KEYS)[n % 2] if n else 0, (KEYS, -1)[n % 2]
        assert c.find_one_and_update({"k": old}, {"$set": {"k": new}})["_id"] == 0
    assert c.count_documents({}) == KEYS


def test_a_merge_sorts_large_documents_by_the_first_of_a_repeated_field(deployment):
    c = deployment.root.db[deployment.sharded()]
    c.delete_many({})
    for k, (first, last) in {0: (1, 9), KEYS: (2, 8), 1: (3, 7), KEYS + 1: (4, 6)}.items():
        head = bson.encode({"_id": k, "k": k, "v": first, "text": "v\0" * 500})[4:-1]
        rest = head + bson.encode({"v": last})[4:]
        c.insert_one(RawBSONDocument((len(rest) + 4).to_bytes(4, "little") + rest))
    assert [each["k"] for each in c.find().sort("v")] == [0, KEYS, 1, KEYS + 1]
