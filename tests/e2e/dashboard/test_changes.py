"""A change is made whole, or the page says what was made, or that this is unknown."""

from __future__ import annotations

from contextlib import contextmanager
from datetime import datetime
from functools import partial

import pytest
from gridfs import GridFSBucket
from pymongo import MongoClient

from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import Page, editor_of
from psdb.testing import ShardedCluster
from psdb_base.errors import Code
from support.servers import Server

WHERE = {"db": "work", "collection": "c"}
LOSE_REPLY = """
await page.route(`**/api/${value}*`, async (route) => {
  await route.fetch();
  await route.abort();
}, {times: 1});
"""


def numbers(collection):
    return [row["n"] for row in collection.find().sort("_id")]


def test_a_failed_update_names_what_it_changed_and_needs_a_new_preview(page, db):
    db.create_collection("c", validator={"n": {"$lt": 4}})
    db.c.insert_many({"_id": n, "n": n} for n in range(4))
    page.open("c")
    page.press("Update all")
    page.fill("update", "{$inc: {n: 2}}")
    page.press("Preview")
    page.wait(".change")
    page.confirm(error="2 of 4 matching documents were updated, with the _id 0, 1.")
    assert page.text("dialog .error").startswith("_id 2: Document failed validation")
    assert (page.text("[name=confirm]"), page.texts(".change")) == ("Preview", [])
    page.click("[name=confirm]")
    page.wait(".change")
    assert numbers(db.c) == [2, 3, 2, 3]
    page.confirm(error="No document was updated")


@pytest.fixture(scope="module")
def faulty():
    """Yield a cluster whose commands can be made to fail, its dashboard and a database."""
    with (
        ShardedCluster(durability="none") as cluster,
        MongoClient(cluster.uri) as client,
        Dashboard(cluster.uri) as dashboard,
    ):
        yield cluster, dashboard, client.work


@contextmanager
def failing(client, command, skip=0):
    """Make a server refuse a command, also from a router, after it has run `skip` of them."""
    fail_point = partial(client.admin.command, "configureFailPoint", "failCommand")
    data = {"failCommands": [command], "errorCode": Code.BAD_VALUE, "failInternalCommands": True}
    fail_point(mode={"skip": skip}, data=data)
    try:
        yield
    finally:
        fail_point(mode="off")


@pytest.mark.long
def test_a_deletion_that_fails_on_one_shard_counts_those_of_the_other(page, faulty):
    cluster, dashboard, db = faulty
    db.client.admin.command("shardCollection", "work.spread", key={"_id": "hashed"})
    db.spread.insert_many({"_id": n} for n in range(20))
    page = editor_of(page, dashboard)
    page.open("spread")
    page.press("Delete all")
    page.wait(".consequences:has-text('This deletes 20 documents.')")
    with MongoClient(cluster.shards["shard1"]) as shard, failing(shard, "delete"):
        page.confirm(error="were deleted")
    deleted = 20 - db.spread.count_documents({})
    assert 0 < deleted < 20
    assert f"{deleted} of 20 matching documents were deleted" in page.text("dialog .error")
    assert page.text("[name=confirm]") == "Preview"


@pytest.mark.long
def test_a_failed_import_says_how_many_documents_it_stored(page, faulty):
    page, db = editor_of(page, faulty[1]), faulty[2]
    page.open("c")
    page.drop("c.csv", b"n\n" + b"1\n" * 5000)
    page.wait(".preview .detected")
    with failing(db.client, "insert", skip=1):
        page.confirm(error="were imported")
    stored = db.c.count_documents({})
    assert 0 < stored < 5000
    assert f" {stored:,} documents were imported" in page.text("dialog > form > .error")
    page.wait(".retry :invalid")


@pytest.mark.long
def test_a_failed_drop_of_a_bucket_names_the_collection_that_is_gone(faulty):
    _, dashboard, db = faulty
    GridFSBucket(db).upload_from_stream("a", b"a")
    with failing(db.client, "drop", skip=1):
        error = dashboard.edit("dropBucket", db="work", bucket="fs")
    assert error.endswith("The collection fs.files was dropped. The rest was not done.")
    assert db.list_collection_names(filter={"name": {"$regex": "^fs"}}) == ["fs.chunks"]


def test_a_ttl_index_says_how_many_documents_it_deletes(page, db):
    old, new = datetime(2000, 1, 1), datetime(9000, 1, 1)
    db.c.insert_many({"at": at, "n": 1} for at in (old, [new, old], new, "text"))
    db.c.insert_one({"at": old, "n": 0})
    page.open("c", "indexes")
    page.press("Create index")
    page.fill("keys", "{at: 1}")
    page.fill("options", "{expireAfterSeconds: 60, partialFilterExpression: {n: 1}}")
    page.click("[name=confirm]")
    page.wait(".consequences:has-text('deletes expired documents, of which there are 2.')")
    assert list(db.c.index_information()) == ["_id_"]
    page.confirm()
    page.click("tr:has-text('at_1') button:text-is('Drop')")
    page.wait("dialog .notice:has-text('no longer expire')")


def test_a_partial_insert_leaves_only_the_rest_in_the_editor(page, db):
    db.create_collection("c", validator={"n": {"$lt": 4}})
    page.open("c")
    page.press("Insert")
    page.fill("text", "[{n: 1}, {n: 9}, {n: 3}]")
    page.confirm(error="1 of 3 documents were inserted")
    page.fill("text", page.value("text").replace("9", "2"))
    page.confirm()
    assert numbers(db.c) == [1, 2, 3]


def test_a_change_whose_reply_is_lost_is_not_repeated_by_a_click(page, db):
    page.open("c")
    page.press("Insert")
    page.fill("text", "{n: 1}")
    page.browser.does(LOSE_REPLY, "insert")
    page.confirm(error="It is unknown whether the change was made")
    page.click("[name=confirm]")
    page.wait(".retry :invalid")
    assert numbers(db.c) == [1]
    page.click(".retry")
    page.confirm()
    assert numbers(db.c) == [1, 1]


@pytest.mark.parametrize("target", ["'kept'", "{db: 'work', coll: 'kept'}"])
def test_out_asks_before_it_replaces_documents(page, server, db, target):
    db.c.insert_one({"n": 0})
    db.kept.insert_many({"n": n} for n in (1, 2))
    db.command("create", "shown", viewOn="kept")
    with Dashboard(server.uri, "--allowWrites") as dashboard:
        page = editor_of(page, dashboard)
        page.open("c")
        page.run(f"[{{$out: {target}}}]")
        page.wait(".consequences:has-text('all documents of work.kept. Their number is 2.')")
        assert "1 view (shown)" in page.text(".consequences")
        page.press("Cancel")
        assert (page.text(".result"), numbers(db.kept)) == (
            "The pipeline has not been run.",
            [1, 2],
        )
        page.press("Run")
        page.confirm()
        page.wait(".result :text('has written')")
        assert numbers(db.kept) == [0]


def test_a_failed_merge_may_have_written_some_documents(server, db):
    db.c.insert_many({"_id": n} for n in range(3))
    db.out.insert_one({"_id": 2})
    merge = "[{$merge: {into: 'out', whenMatched: 'fail'}}]"
    with Dashboard(server.uri, "--allowWrites") as dashboard:
        assert "unknown how many" in dashboard.edit("runPipeline", **WHERE, pipeline=merge)


def test_a_filter_that_was_not_run_disables_actions_and_survives_a_tab(page, db):
    db.c.insert_many({"_id": n} for n in range(3))
    page.open("c")
    page.fill("query", "{_id: 1}")
    page.wait(".draft")
    assert page.texts(".of-query :disabled") == ["Update all", "Delete all", "Download"]
    page.click(".tabs >> text=Indexes")
    page.wait(".indexes")
    page.click(".tabs >> text=Documents")
    page.wait(".pager:has-text('1 to 1 of 1')")
    page.press("Delete all")
    page.wait(".consequences:has-text('This deletes 1 document.')")
    page.press("Cancel")


def test_a_confirmation_names_the_views_that_depend_on_a_collection(page, db):
    db.c.insert_one({})
    db.other.insert_one({})
    db.create_collection("direct", viewOn="c", pipeline=[])
    db.create_collection("indirect", viewOn="other", pipeline=[{"$unionWith": "direct"}])
    db.create_collection("unrelated", viewOn="other", pipeline=[])
    page.open("c")
    for action in ("Rename", "Drop collection"):
        page.press(action)
        page.wait(".consequences:has-text('2 views (direct, indirect)')")
        page.press("Cancel")


@pytest.mark.parametrize(("call", "request_", "error"), [
    ("createView", {"collection": "w", "viewOn": "typo"}, 'no collection "typo"'),
    ("setView", {"collection": "v", "viewOn": "c", "pipeline": "[{$unionWith: 'x'}]"}, '"x"'),
    ("createCollection", {"collection": "w", "options": "{viewOn: 'typo'}"}, '"typo"'),
    ("createCollection", {"collection": "w "}, "a space"),
    ("renameCollection", {"collection": "c", "name": " w"}, "a space"),
    ("createIndex", {"collection": "c", "keys": "{a: 1}", "name": "a "}, "a space"),
    ("createUser", {"name": "ann ", "password": "p"}, "a space"),
    ("createUser", {"name": "a", "roles": [{"role": "read", "db": "work "}]}, "a space"),
    ("createRole", {"name": "r", "privileges": "[{resource: {db: 'work '}}]"}, "a space"),
])  # fmt: skip
def test_a_mistyped_name_is_refused(dashboard, db, call, request_, error):
    db.c.insert_one({})
    db.create_collection("v", viewOn="c", pipeline=[])
    assert error in dashboard.edit(call, db="work", **request_)


def test_an_import_says_that_it_adds_to_an_existing_collection(page, db):
    db.c.insert_one({"_id": 0, "n": 0})
    page.go("data/work", ".listing")
    page.drop("new.csv", b"_id,n\n1,1\n")
    page.wait(".preview .detected")
    page.fill("collection", "c")
    page.click("[name=confirm]")
    page.wait("dialog .notice:has-text('work.c already exists, with 1 document')")
    assert numbers(db.c) == [0]
    page.confirm()
    assert numbers(db.c) == [0, 1]


def test_one_click_imports_with_the_types_that_the_dialog_shows(page, db):
    page.open("c")
    page.drop("c.csv", b"a,b,c\n1,2,007\n")
    page.wait(".preview .detected")
    for name, shown in {"a": "text", "b": "number", "c": "number"}.items():
        page.fill(f"'columnType.{name}'", shown)
    page.confirm()
    assert repr(db.c.find_one({}, {"_id": 0})) == repr({"a": "1", "b": 2, "c": 7.0})


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """Yield the dashboard of a server with authentication, and a client of its user `root`."""
    with Server.up(tmp_path_factory.mktemp("accounts") / "data", "--auth") as server:
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "root", pwd="secret", roles=["root"])
        root = MongoClient(server.uri, username="root", password="secret")
        with root, Dashboard(server.uri) as dashboard:
            yield dashboard, root


@pytest.fixture
def accounts(page, secured):
    yield Page(page.browser, secured[0]), secured[1]
    page.browser.does("await context.clearCookies()")


def roles_of(database, user):
    return [role["role"] for role in database.command("usersInfo", user)["users"][0]["roles"]]


@pytest.mark.long
def test_a_failed_edit_of_a_user_changes_nothing_or_says_what(secured):
    dashboard, root = secured
    root.work.command("createUser", "ann", pwd="old", roles=["read"])
    root.admin.command(
        "createUser", "local", pwd="secret", roles=[{"role": "userAdmin", "db": "work"}]
    )
    ann, grant = {"db": "work", "name": "ann"}, [{"role": "dbAdmin", "db": "work"}]
    missing = [{"role": "missing", "db": "work"}]
    for user in ("root", "local"):
        dashboard.log_in(user)
        assert "PROHIBITED" in dashboard.ask("updateUser", **ann, password="\a", grant=grant)
        assert roles_of(root.work, "ann") == ["read"]
        error = dashboard.ask("updateUser", **ann, password=user, grant=missing)
        assert ("The password was changed. The rest was not done." in error) == (user == "local")


@pytest.mark.long
def test_an_administrator_is_warned_before_losing_that_role(accounts):
    page, root = accounts
    root.admin.command("createUser", "boss", pwd="secret", roles=["userAdminAnyDatabase"])
    page.log_in("boss")
    page.go("users", ".users")
    page.click(".users tr:has-text('boss') button:text-is('Edit')")
    page.press("Remove")
    page.press("Save")
    page.wait(".consequences:has-text('no longer be able to manage users')")
    assert roles_of(root.admin, "boss") == ["userAdminAnyDatabase"]
    page.press("Save anyway")
    page.wait(".users .gap")
    assert roles_of(root.admin, "boss") == []


@pytest.mark.long
def test_dropping_a_role_names_those_that_inherit_it(accounts):
    page, root = accounts
    root.shop.command("createRole", "base", privileges=[], roles=[])
    root.admin.command("createRole", "heir", privileges=[], roles=[{"role": "base", "db": "shop"}])
    root.admin.command("createUser", "kid", pwd="secret", roles=["heir"])
    page.log_in("root")
    page.go("users", ".roles")
    page.click(".roles tr:has(td.path:text-is('base')) button:text-is('Drop')")
    page.wait(".consequences .notice")
    assert page.texts(".consequences .notice") == [
        "This revokes the role from 1 user (kid@admin).",
        "It is inherited by 1 role (heir@admin).",
    ]


@pytest.mark.long
def test_a_user_changes_their_own_password(accounts):
    page, root = accounts
    privilege = {"resource": {"db": "admin", "collection": ""}, "actions": ["changeOwnPassword"]}
    root.admin.command("createRole", "own", privileges=[privilege], roles=[])
    root.admin.command("createUser", "eve", pwd="secret", roles=["own"])
    page.log_in("eve")
    page.go("users", ".users")
    page.press("Change my password")
    page.fill("password", "better")
    page.fill("repeated", "better")
    with page.holding_reply("updateUser"):
        page.click("dialog [name=confirm]")
        for _ in range(2):  # the page polls on, although the old session has ended
            page.browser.does("await page.waitForResponse((reply) => reply.status() === 401)")
    page.wait("body:not(:has(dialog)) .users")
    with MongoClient(*root.address, username="eve", password="better") as eve:
        assert roles_of(eve.admin, "eve") == ["own"]
    assert page.text("#account") == "eve@admin"


@pytest.mark.long
def test_a_refusal_from_before_a_login_does_not_ask_for_another(accounts):
    page, _ = accounts
    with page.holding_reply("news") as wait_for_refusal:
        page.visit(f"{page.dashboard.url}#/data")
        wait_for_refusal()
        page.log_in("root")
    page.wait("#health.good")
    assert (page.text("#account"), page.texts("#login")) == ("root@admin", [])
