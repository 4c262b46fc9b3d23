"""Users with the fewest privileges that a job needs can do it, and see nothing else."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from integration.access.conftest import create_user, deployments, is_router, logged_in, spread
from support.errors import code_of

guarded = deployments("up", "replica set", "two shards")
HIDE_SALARY = {"$cond": [{"$in": ["intern", "$$USER_ROLES.role"]}, "$$REMOVE", "$salary"]}
BY_TEAM = {"from": "teams", "localField": "team", "foreignField": "_id", "as": "teams"}


@pytest.fixture(scope="module")
def company(guarded):
    with logged_in(guarded, "root") as root:
        hr = root.hr
        spread(root, "hr.pay")
        spread(root, "hr.totals")
        hr.pay.insert_many(
            {"_id": n, "salary": 10, "team": n % 2, "items": [{"sku": "a", "qty": 1}]}
            for n in range(8)
        )
        hr.teams.insert_many([{"_id": 0, "name": "even"}, {"_id": 1, "name": "odd"}])
        hr.create_collection("people", viewOn="pay", pipeline=[{"$set": {"salary": HIDE_SALARY}}])
        hr.create_collection("joined", viewOn="people", pipeline=[{"$lookup": BY_TEAM}])
        hr.create_collection("bare", viewOn="pay", pipeline=[{"$unset": "items.sku"}])
        views = {f"hr.{name}": "find" for name in ("people", "joined", "bare")}
        create_user(root, "intern", views)
        create_user(root, "manager", views)
        yield hr


@pytest.mark.sweep("up-intern-salaries0", "up-manager-salaries1")
@pytest.mark.parametrize(("name", "salaries"), [("intern", []), ("manager", [10])])
def test_a_view_sees_the_roles_of_its_user(guarded, company, name, salaries):
    with logged_in(guarded, name) as user:
        people = user.hr.people
        assert (
            list({row["salary"] for row in people.find(batch_size=2) if "salary" in row})
            == salaries
        )
        assert people.distinct("salary") == salaries
        assert people.count_documents({"salary": 10}) == 8 * len(salaries)
        through_lookup = user.hr.bare.aggregate(
            [{"$lookup": {"from": "people", "pipeline": [{"$match": {"salary": 10}}], "as": "p"}}]
        )
        assert {len(row["p"]) for row in through_lookup} == {8 * len(salaries)}


@pytest.mark.long
def test_a_router_evaluates_expressions_with_the_roles_of_its_user(root, company):
    pay, roles = root.hr.pay, "$$USER_ROLES.role"
    assert [row["r"] for row in pay.find({}, {"r": roles}).sort("team")] == [["root"]] * 8
    ids = {"$range": [0, {"$multiply": [{"$size": roles}, 8]}]}
    assert pay.count_documents({"$expr": {"$in": ["$_id", ids]}}) == 8
    spread(root, "hr.events")
    with root.hr.events.watch([{"$set": {"r": roles}}]) as stream:
        root.hr.events.insert_one({})
        assert next(stream)["r"] == ["root"]


@pytest.mark.long
def test_roles_are_unavailable_in_let_count_and_distinct(root, company):
    pay, roles = root.hr.pay, "$$USER_ROLES.role"
    query, let = {"$expr": {"$in": ["root", roles]}}, {"r": roles}
    assert code_of(lambda: pay.find_one(let=let)) == 51144
    assert code_of(lambda: pay.aggregate([], let=let)) == 51144
    assert code_of(lambda: pay.delete_many({"team": "none"}, let=let)) == 51144
    assert code_of(pay.distinct, "team", query) == 51144
    assert code_of(root.hr.command, {"count": "pay", "query": query}) == 51144
    assert root.hr.command("count", "people", query=query)["n"] == 8


@pytest.mark.long
def test_count_and_distinct_on_a_time_series_have_the_system_variables(root, company):
    shifts = root.hr.create_collection("shifts", timeseries={"timeField": "at"})
    at = datetime(2020, 1, 1, tzinfo=UTC)
    shifts.insert_many({"at": at, "role": role} for role in ("root", "intern"))
    conditions = [
        {"$in": ["$role", "$$USER_ROLES.role"]},
        {"$lt": ["$at", "$$NOW"]},
        {"$eq": [{"$type": "$$CLUSTER_TIME"}, "timestamp"]},
    ]
    query = {"$expr": {"$and": conditions}}
    assert root.hr.command("count", "shifts", query=query)["n"] == 1
    assert shifts.distinct("role", query) == ["root"]
    shifts.drop()


@pytest.mark.sweep
def test_a_view_reads_sources_that_its_user_cannot(guarded, company):
    with logged_in(guarded, "intern") as intern:
        rows = intern.hr.joined.find(batch_size=1).sort("_id").to_list()
        assert [row["teams"][0]["name"] for row in rows] == ["even", "odd"] * 4
        assert code_of(intern.hr.pay.find_one) == 13
        assert code_of(intern.hr.people.aggregate, [{"$lookup": BY_TEAM}]) == 13


@pytest.mark.long
@pytest.mark.parametrize("view", ["people", "joined"])
def test_a_join_uses_the_indexes_behind_a_view(guarded, company, view):
    join = {"from": view, "localField": "_id", "foreignField": "_id", "as": "p"}
    with logged_in(guarded, "intern") as intern:
        for more in ({}, {"pipeline": [{"$limit": 1}]}):
            rows = intern.hr.bare.aggregate([{"$lookup": join | more}], batchSize=0).to_list()
            assert sorted(each["_id"] for row in rows for each in row["p"]) == list(range(8))
            assert not any("salary" in row["p"][0] for row in rows)


def test_a_filter_cannot_probe_a_field_that_a_view_removes(guarded, company):
    with logged_in(guarded, "intern") as intern:
        assert intern.hr.bare.count_documents({"items.0.sku": "a"}) == 0
        assert intern.hr.bare.count_documents({"items.0.sku": {"$exists": False}}) == 8


def test_output_needs_privileges_on_its_target_only(guarded, root, company):
    create_user(
        root, "reporter", {"hr.pay": "find", "hr.totals": "insert", "hr.copy": "insert remove"}
    )
    with logged_in(guarded, "reporter") as reporter:
        reporter.hr.pay.aggregate([{"$merge": {"into": "totals", "whenMatched": "fail"}}])
        reporter.hr.pay.aggregate([{"$out": "copy"}])
        assert code_of(reporter.hr.pay.aggregate, [{"$merge": "totals"}]) == 13
    assert company.totals.count_documents({}) == company.copy.count_documents({}) == 8


def test_a_view_cannot_be_redefined_in_part(root, company):
    assert code_of(root.hr.command, "collMod", "bare", pipeline=[]) == 72
    assert code_of(root.hr.command, "collMod", "bare", viewOn="teams") == 72


@pytest.mark.sweep("two shards")
def test_a_rename_cannot_make_a_collection_readable(guarded, root, company):
    create_user(root, "renamer", {"hr.open": "find"})
    root.admin.command("grantRolesToUser", "renamer", roles=[{"role": "dbAdmin", "db": "hr"}])
    company.closed.insert_one({})
    company.old.insert_one({})
    with logged_in(guarded, "renamer") as renamer:
        assert code_of(renamer.hr.closed.rename, "open") == 13
        renamer.hr.closed.rename("old", dropTarget=True)


@pytest.mark.long
def test_a_router_accepts_no_field_that_could_replace_its_target(guarded, root, company):
    spread(root, "shop.orders")
    root.admin.command("createUser", "clerk", pwd="p", roles=[{"role": "dbOwner", "db": "shop"}])
    rename = {"renameCollection": "shop.orders", "to": "shop.loot"}
    with logged_in(guarded, "clerk") as clerk:
        assert (
            code_of(clerk.admin.command, rename | {"_configsvrRenameCollection": "hr.pay"}) == 40415
        )
    assert company.pay.count_documents({}) == 8


@pytest.mark.long
def test_listings_show_what_mongodb_shows(guarded, root, company):
    root.admin.command("createUser", "anywhere", pwd="p", roles=["readAnyDatabase"])
    root.admin.command("createUser", "reader", pwd="p", roles=[{"role": "read", "db": "hr"}])
    system = {"admin", "config"} | (set() if is_router(root) else {"local"})
    assert system <= set(root.list_database_names())
    with logged_in(guarded, "anywhere") as anywhere:
        assert system <= set(anywhere.list_database_names())
        assert code_of(anywhere.config.command, "listCollections") == 13
    with logged_in(guarded, "reader") as reader, logged_in(guarded, "intern") as intern:
        assert reader.list_database_names() == ["hr"]
        assert code_of(reader.admin.command, "listDatabases", authorizedDatabases=False) == 13
        assert "system.views" in reader.hr.list_collection_names()
        own = reader.hr.list_collection_names(authorizedCollections=True)
        assert set(own) == set(reader.hr.list_collection_names()) - {"system.views"}
        own = intern.hr.list_collection_names(authorizedCollections=True)
        assert sorted(own) == ["bare", "joined", "people"]


def test_session_listings_show_the_users_own_sessions_only(guarded, root, company):
    with logged_in(guarded, "intern") as intern, intern.start_session() as session:
        intern.hr.people.find_one(session=session)
        rows = intern.hr.aggregate([{"$listLocalSessions": {}}]).to_list()
        rows += intern.config["system.sessions"].aggregate([{"$listSessions": {}}]).to_list()
        assert len({row["_id"]["uid"] for row in rows}) == 1


def test_restore_applies_an_insert_but_not_to_any_collection(guarded, root, company):
    if is_router(root):
        pytest.skip("a router has no applyOps")
    root.admin.command("createUser", "restorer", pwd="p", roles=["restore"])
    allowed = {"op": "i", "ns": "hr.teams", "o": {"_id": 7}}
    denied = {"op": "d", "ns": "hr.pay", "o": {"_id": 1}}
    with logged_in(guarded, "restorer") as restorer:
        assert code_of(restorer.admin.command, "applyOps", [allowed, denied]) == 13
        assert company.teams.find_one(7) is None
        assert restorer.admin.command("applyOps", [allowed])["results"] == [True]
    assert company.teams.find_one_and_delete({"_id": 7}) == {"_id": 7}


def test_a_uuid_in_apply_ops_needs_privileges_on_its_collection(guarded, root, company):
    if is_router(root):
        pytest.skip("a router has no applyOps")
    own = "createCollection createIndex dropCollection find insert"
    privileges = {"cluster": "applyOps forceUUID useUUID", "hr.a": own, "hr.b": own}
    create_user(root, "replayer", privileges)
    uuid = next(company.list_collections(filter={"name": "pay"}))["info"]["uuid"]
    rename = {"renameCollection": "hr.a", "to": "hr.b"}
    with logged_in(guarded, "replayer") as user:

        def code(change, **fields):
            entry = {"op": "c", "ns": "hr.$cmd", "o": change, **fields}
            return user.admin.command("applyOps", [entry], check=False).get("code")

        assert code(rename | {"dropTarget": uuid}) == 13
        for change in ({"create": "a"}, rename, {"drop": "b"}):
            assert (code(change, ui=uuid), code(change)) == (13, None)


@pytest.mark.sweep("replica set")
def test_the_status_of_a_drain_needs_its_own_action(guarded, root):
    if not is_router(root):
        pytest.skip("only a router has the command")
    command = {"shardDrainingStatus": "absent"}
    for action, code in (("listShards", 13), ("shardDrainingStatus", 70)):
        create_user(root, f"may_{action}", {"cluster": action})
        with logged_in(guarded, f"may_{action}") as user:
            assert code_of(user.admin.command, command) == code


@pytest.mark.long
def test_the_bypass_of_a_write_block_covers_every_step_of_a_command(root, company):
    db = root.blocked
    root.admin.command({"setUserWriteBlockMode": 1, "global": True})
    try:
        if is_router(root):
            root.admin.command("shardCollection", "blocked.c", key={"_id": "hashed"})
        db.c.insert_many({"_id": n} for n in range(8))
        for collection in (db.c, db.copy):
            collection.create_index("a")
        db.command("collMod", "c", index={"name": "a_1", "hidden": True})
        db.c.drop_index("a_1")
        db.c.aggregate([{"$out": "copy"}])
    finally:
        root.admin.command({"setUserWriteBlockMode": 1, "global": False})
    assert "a_1" not in db.c.index_information()
    assert db.copy.count_documents({}, hint="a_1") == 8
