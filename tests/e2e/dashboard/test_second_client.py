"""Each destructive action, while a second client changes what its confirmation has shown."""

from __future__ import annotations

import re
import shlex
from datetime import datetime

import pytest
from bson import Decimal128
from gridfs import GridFSBucket

from e2e.dashboard.dashboards import Dashboard
from support.forking import run_psdb
from support.servers import Server

pytestmark = pytest.mark.long
ASKS_AGAIN = "another client has changed what you confirmed"
REFUSES = "since it was shown, so nothing was done"
READY = "dialog [name=confirm]:enabled"
IGNORES_CASE = "{locale: 'en', strength: 2}"
NEW_YEAR = datetime(2026, 1, 1)
WRITES = {
    "inserts": lambda c: c.insert_many({"_id": n, "n": 1} for n in range(100, 178)),
    "exchanges": lambda c: (c.delete_one({"_id": 0}), c.insert_one({"_id": 100, "n": 1})),
    "edits": lambda c: c.update_one({"_id": 0}, {"$set": {"note": "newer"}}),
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    path = tmp_path_factory.mktemp("shared") / "data"
    with Server.up(path, "--setParameter", "enableTestCommands=1") as running:
        yield running


@pytest.fixture(scope="module")
def dashboard(server):
    with Dashboard(server.uri, "--allowWrites") as running:
        yield running


def contents(collection):
    return list(collection.find().sort("_id"))


def preview_change_of_all(page, action):
    page.press(action)
    if action == "Update all":
        page.fill("update", "{$inc: {n: 1}}")
        page.press("Preview")
        page.wait(".change")
    page.wait(READY)


def confirm_delayed(page, db, command):
    """Confirm a change, and return while the server delays its command."""
    delay = {"failCommands": [command], "blockConnection": True, "blockTimeMS": 4000}
    db.client.admin.command("configureFailPoint", "failCommand", mode={"times": 1}, data=delay)
    page.click(READY)
    page.wait("dialog button:text-is('Continue in the background')")


def test_a_deletion_shows_and_deletes_only_the_current_document(page, db):
    db.c.insert_one({"_id": 1, "state": "listed"})
    page.open("c")
    db.c.update_one({}, {"$set": {"state": "opened"}})
    page.press("Delete")
    page.wait("dialog:has(.notice:has-text('Another client')) .document:has-text('opened')")
    db.c.update_one({}, {"$set": {"state": "newer"}})
    page.confirm(error="it was not deleted")
    page.wait("dialog .document:has-text('newer')")
    assert (contents(db.c), page.texts(".waiver")) == ([{"_id": 1, "state": "newer"}], [])
    page.confirm()
    assert contents(db.c) == []


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("action", ["Delete all", "Update all"])
def test_a_change_by_filter_asks_again(page, db, action, write):
    db.c.insert_many({"_id": n, "n": int(n < 26)} for n in range(30))
    page.open("c", query="{n: 1}")
    preview_change_of_all(page, action)
    WRITES[write](db.c)
    before, matches = contents(db.c), db.c.count_documents({"n": 1})
    page.confirm(error=ASKS_AGAIN)
    page.wait(f"dialog:has(.waiver) .consequences:has-text('{matches} documents')")
    assert contents(db.c) == before
    page.confirm()
    assert db.c.count_documents({"n": 2}) == (matches if action == "Update all" else 0)
    assert (db.c.count_documents({"n": 1}), db.c.count_documents({"n": 0})) == (0, 4)


@pytest.mark.parametrize(
    ("action", "command"), [("Delete all", "delete"), ("Update all", "update")]
)
def test_a_running_change_cannot_be_canceled_and_reaches_no_later_match(page, db, action, command):
    db.c.insert_many({"_id": n, "n": 1} for n in range(3))
    page.open("c")
    preview_change_of_all(page, action)
    confirm_delayed(page, db, command)
    db.c.insert_one({"_id": 9, "n": 1})
    page.keys("Escape", "Escape")
    assert page.texts("dialog[open] .buttons :disabled")[0] == "Cancel"
    page.press("Continue in the background")
    page.wait(".toast:has-text('3 documents')")
    assert list(db.c.find({"n": 1})) == [{"_id": 9, "n": 1}]


def test_a_collation_does_not_widen_the_confirmed_ids(page, db):
    db.c.insert_one({"_id": "a"})
    page.open("c", collation=IGNORES_CASE)
    preview_change_of_all(page, "Delete all")
    confirm_delayed(page, db, "delete")
    db.c.insert_one({"_id": "A"})
    page.wait(".toast:has-text('Deleted 1 document')")
    assert contents(db.c) == [{"_id": "A"}]


@pytest.mark.parametrize("collation", ["", IGNORES_CASE])
@pytest.mark.parametrize(
    "spell", [str, lambda text: {"name": text, "n": Decimal128("1.5")}], ids=["string", "document"]
)
def test_an_update_in_several_statements_changes_each_match_once(dashboard, db, spell, collation):
    names = [f"{letter * 900}{number}" for letter in "aA" for number in range(800)]
    db.c.insert_many({"_id": spell(name), "n": 0} for name in names)
    change = {"filter": "{}", "update": "{$inc: {n: 1}}", "collation": collation}
    reply = dashboard.edit("updateMany", db="work", collection="c", **change)
    assert (reply["modified"], db.c.distinct("n")) == (1600, [1])


def test_an_update_of_a_time_series_reaches_no_later_series(page, db):
    db.create_collection("c", timeseries={"timeField": "at", "metaField": "m"})
    db.c.insert_many([{"at": NEW_YEAR, "m": {"z": 1, "a": 1}}, {"at": NEW_YEAR}])
    page.open("c")
    page.press("Update all")
    page.fill("update", "{$set: {m: 'changed'}}")
    page.press("Preview")
    page.wait(".detected:has-text('changes their series')")
    confirm_delayed(page, db, "update")
    db.c.insert_one({"at": NEW_YEAR, "m": "later"})
    page.wait(".toast:has-text('Changed 2 documents')")
    assert sorted(row["m"] for row in db.c.find()) == ["changed", "changed", "later"]


def test_the_user_can_change_documents_that_are_written_all_the_time(page, db):
    db.c.insert_one({"_id": 0, "n": 1})
    page.open("c")
    preview_change_of_all(page, "Update all")
    db.c.update_one({}, {"$inc": {"n": 10}})
    page.confirm(error=ASKS_AGAIN)
    page.click(".waiver")
    db.c.update_one({}, {"$inc": {"n": 10}})
    page.confirm()
    assert contents(db.c) == [{"_id": 0, "n": 22}]


def test_cancel_during_a_preview_changes_nothing(page, db):
    db.c.insert_one({})
    page.open("c", "indexes")
    page.press("Create index")
    page.fill("keys", "{a: 1}")
    with page.holding_reply("consequences") as wait_for_answer:
        page.click(READY)
        wait_for_answer()
        page.press("Cancel")
    list(page.dashboard.states(1))
    assert list(db.c.index_information()) == ["_id_"]


def recreate(db):
    db.c.drop()
    db.c.insert_one({"_id": "another collection"})


@pytest.mark.parametrize(
    ("place", "action", "write"),
    [
        ("work/c", "Drop collection", lambda db: db.c.insert_one({})),
        ("work/c", "Drop collection", recreate),
        ("work", "Drop database", lambda db: db.other.insert_one({})),
        (
            "work/fs.files/files",
            "Drop bucket",
            lambda db: GridFSBucket(db).upload_from_stream("b", b""),
        ),
    ],
    ids=["grown", "recreated", "database", "bucket"],
)
def test_a_drop_asks_again(page, db, place, action, write):
    db.c.insert_one({})
    GridFSBucket(db).upload_from_stream("a", b"a")
    page.go(f"data/{place}", f"button:text-is('{action}')")
    page.press(action)
    page.wait(READY)
    if action == "Drop database":
        page.fill("typed", "work")
    write(db)
    names = set(db.list_collection_names())
    page.confirm(error=ASKS_AGAIN)
    page.wait(".waiver")
    assert set(db.list_collection_names()) == names
    page.confirm()
    assert set(db.list_collection_names()) < names


@pytest.mark.parametrize(
    ("change", "options"),
    [
        ("dropCollection", [{"viewOn": "c"}, {"viewOn": "c", "pipeline": [{"$limit": 1}]}]),
        ("dropCollection", [{"timeseries": {"timeField": "at"}}] * 2),
        ("runPipeline", [{}, {}]),
    ],
    ids=["view", "time series", "$out"],
)
def test_a_successor_with_the_same_name_and_count_is_kept(dashboard, db, change, options):
    def create(options):
        db.kept.drop()
        db.create_collection("kept", **options)
        db[options.get("viewOn", "kept")].insert_one({"at": NEW_YEAR})

    request = {"db": "work", "collection": "kept"}
    if change == "runPipeline":
        request |= {"collection": "c", "pipeline": "[{$out: 'kept'}]"}
    create(options[0])
    basis = dashboard.edit("consequences", change=change, **request)["basis"]
    create(options[1])
    assert ASKS_AGAIN in dashboard.edit(change, basis=basis, **request)
    assert db.kept.count_documents({}) == 1


@pytest.mark.parametrize(
    ("stage", "effect"),
    [
        ("{$out: 'kept'}", "deletes all"),
        ("{$merge: 'kept'}", "can overwrite fields in any of the"),
        (
            "{'\\u0024merge': {into: {db: 'work', coll: 'kept'}, whenMatched: 'replace'}}",
            "can replace any of the",
        ),
    ],
)
def test_a_pipeline_that_overwrites_names_its_target_and_asks_again(page, db, stage, effect):
    db.c.insert_one({"_id": 1, "n": "result"})
    db.kept.insert_one({"_id": 1, "n": "stored"})
    page.open("c")
    page.run(f"[{stage}]")
    page.wait(f".consequences:has-text('{effect} documents of work.kept. Their number is 1.')")
    db.kept.insert_one({"_id": 2})
    page.confirm(error=ASKS_AGAIN)
    page.wait(".consequences:has-text('Their number is 2.')")
    assert db.kept.find_one(1)["n"] == "stored"
    page.confirm()
    page.wait(".result :text('has written its results to work.kept')")
    assert db.kept.find_one(1)["n"] == "result"


def test_a_ttl_index_asks_again(page, db):
    db.c.insert_one({"at": datetime(2000, 1, 1)})
    page.open("c", "indexes")
    page.press("Create index")
    page.fill("keys", "{at: 1}")
    page.fill("options", "{expireAfterSeconds: 60}")
    page.click(READY)
    page.wait(".consequences .notice")
    db.c.insert_one({"at": datetime(2001, 1, 1)})
    page.confirm(error=ASKS_AGAIN)
    assert list(db.c.index_information()) == ["_id_"]


def replace_index(db):
    db.c.drop_index("mine")
    db.c.create_index("b", name="mine", unique=True)


def definitions(db):
    return (
        list(db.list_collections()),
        db.c.index_information(),
        list(db.c.list_search_indexes()),
        list(db.fs.files.find()),
        db.command("rolesInfo", showPrivileges=True)["roles"],
    )


SEARCH = {"mappings": {"dynamic": True}}
FIND = [{"resource": {"db": "work", "collection": ""}, "actions": ["find"]}]
DEFINITIONS = {
    "index": ("data/work/c/indexes", ".indexes :text-is('Drop')", replace_index),
    "search": (
        "data/work/c/indexes",
        ".search-indexes :text-is('Edit')",
        lambda db: db.c.update_search_index(
            "s", {"mappings": {"fields": {"a": {"type": "string"}}}}
        ),
    ),
    "validator": (
        "data/work/c/definition",
        ":text-is('Add validator')",
        lambda db: db.command("collMod", "c", validator={"a": 1}),
    ),
    "view": (
        "data/work/v/definition",
        ":text-is('Edit view')",
        lambda db: db.command("collMod", "v", viewOn="c", pipeline=[{"$limit": 1}]),
    ),
    "file": (
        "data/work/fs.files/files",
        ".files :text-is('Delete')",
        lambda db: db.fs.files.update_one({}, {"$set": {"filename": "b"}}),
    ),
    "role": (
        "users",
        ".roles tr:has-text('work') :text-is('Edit')",
        lambda db: db.command("updateRole", "r", privileges=FIND),
    ),
}


@pytest.mark.parametrize("kind", DEFINITIONS)
def test_a_definition_that_another_client_has_changed_is_kept(page, db, kind):
    place, button, write = DEFINITIONS[kind]
    db.c.create_index("a", name="mine")
    db.c.create_search_index({"name": "s", "definition": SEARCH})
    db.command("create", "v", viewOn="c", pipeline=[])
    db.command("createRole", "r", privileges=[], roles=[])
    GridFSBucket(db).upload_from_stream("a", b"a")
    try:
        page.go(place, button)
        page.click(button)
        page.wait(READY)
        write(db)
        before = definitions(db)
        page.confirm(error=REFUSES)
        assert definitions(db) == before
    finally:
        db.command("dropRole", "r")


@pytest.mark.parametrize("action", ["Delete", "Delete all", "Update all", "Drop collection"])
def test_the_commands_that_the_page_shows_undo_the_change(page, db, action, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    name = action.replace(" ", "_")
    db[name].insert_many({"_id": n, "n": n} for n in range(3))
    before = contents(db[name])
    page.open(name)
    preview_change_of_all(page, action)
    page.confirm()
    assert contents(db[name]) != before
    undo_as_shown(page)
    assert contents(db[name]) == before


@pytest.mark.parametrize(("stage", "count"), [("$merge", 1), ("$merge", 3000), ("$out", 3)])
def test_those_commands_undo_a_pipeline(page, db, stage, count, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    db.c.insert_many({"_id": n, "n": "result"} for n in range(count))
    db.kept.insert_many({"_id": n, "n": "stored"} for n in range(count))
    page.open("c")
    page.run(f"[{{{stage}: 'kept'}}]")
    page.confirm()
    undo_as_shown(page)
    restored = db.kept_restored if stage == "$out" else db.kept
    assert restored.count_documents({"n": "stored"}) == count


def test_those_commands_undo_a_merge_that_ended_partway(page, db, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    db.c.insert_many({"_id": n, "n": "result"} for n in range(3))
    db.partway.insert_many({"_id": n, "n": "stored"} for n in range(2))
    page.open("c")
    page.run("[{$merge: {into: 'partway', whenNotMatched: 'fail'}}]")
    page.confirm(error="$merge had written to work.partway")
    assert db.partway.distinct("n") == ["result"]
    undo_as_shown(page)
    assert db.partway.distinct("n") == ["stored"]


@pytest.mark.parametrize("count", [3, 3000])
def test_those_commands_undo_an_import_that_replaces(page, db, count, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    imported = db[f"imported{count}"]  # the journal also lists the changes of other tests
    imported.insert_many({"_id": n, "n": "stored"} for n in range(count))
    page.open(imported.name)
    page.drop("rows.csv", "".join(["_id,n\n", *(f"{n},new\n" for n in range(count))]).encode())
    page.choose("mode", "Replace matches (upsert)")
    page.wait(".preview:not([aria-busy]) .notice:has-text('will be replaced')")
    page.confirm()
    assert imported.distinct("n") == ["new"]
    undo_as_shown(page)
    assert imported.distinct("n") == ["stored"]


def test_escape_does_not_discard_a_cell_that_is_being_saved(page, db):
    db.c.insert_one({"_id": 1, "a": "old"})
    page.open("c")
    page.browser.does("await page.dblclick('tbody td:nth-child(2) .v')")
    page.fill("value", "new")
    page.browser.does("await page.evaluate(() => { window.confirm = () => true; })")
    with page.holding_reply("setValue") as wait_for_answer:
        page.keys("Enter")
        wait_for_answer()
        page.keys("Escape")
        assert page.texts(".in-place :disabled") == ["Cancel"]
    page.wait(".toast:has-text('Saved a')")


def undo_as_shown(page):
    page.wait("#undo")
    listing, reversal = (shlex.split(text)[1:] for text in page.texts("#undo code"))
    rows = re.findall(r"^(\d+-\d+-\w+) +\S+ +(\w+)", run_psdb(*listing).stdout, re.MULTILINE)
    # The list also has the drops of the database by earlier tests.
    batches = [name for name, operation in rows if operation == "update"]
    for name in batches if "for each" in page.text("#undo") else [rows[-1][0]]:
        run_psdb(*(name if word == "NAME" else word for word in reversal), "--yes")


def test_no_undo_is_offered_for_a_capped_collection(page, db):
    db.create_collection("c", capped=True, size=4096)
    assert (
        page.dashboard.ask("undoAdvice", db="work", collection="c", isWrite=True)["commands"] == []
    )
