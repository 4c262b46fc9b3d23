"""`psdb sync` applies each pattern and flag, or refuses it."""

from __future__ import annotations

import json
import threading

import pytest

from integration.sync.harness import Sync
from psdb.cli.program import build_parser
from psdb.commands import sync as command
from psdb.sync.job import RUN, read_request
from support.errors import code_of
from support.waiting import wait_until

IBAN = "DE02120300000000202051"


def start_masked(pair):
    pair.source.accounts.insert_one({"_id": 1, "iban": IBAN, "pin": 1234})
    name = pair.source.name
    pair.sync.arguments += ["--mask", f"{name}.accounts:iban", "--omit", f"{name}.accounts:pin"]
    pair.sync.follow()


def test_a_pattern_that_matches_nothing_copies_nothing(make_pair):
    pair = make_pair("psdb-psdb")
    db, name = pair.source, pair.source.name
    db.accounts.insert_many([{"cards": ["4111"], "ill": True}, {"iban": IBAN, "ill": None}])
    db.accounts.insert_one({"health": {"asthma": True, "others": [False, None]}})
    db.create_collection("view", viewOn="accounts", pipeline=[])
    for flag, pattern, cause in (
        ("--include", name, "matches no collection"),
        ("--exclude", "accounts", "cannot match"),
        ("--mask", "accounts:iban", "matches no collection"),
        ("--mask", f"{name}.acounts:iban", "matches no collection"),
        ("--mask", f"{name}.view:iban", "matches no collection"),
        ("--mask", "*:IBAN", "matches no field"),
        ("--omit", "*:iban.x", "matches no field"),
        ("--mask", "*:ill", "only booleans"),
        ("--mask", "*:health", "only booleans"),
        ("--exclude", f"{name}.acounts", "matches no collection"),
        ("--mask", "*:cards.0", "by its position"),
    ):
        code, output = pair.sync.run(*pair.sync.arguments, flag, pattern)
        assert (code, pair.target.list_collection_names()) == (1, []), output
        assert flag in output
        assert cause in output
    pair.sync.succeed(*pair.sync.arguments, "--mask", "*:iban", "--writesStopped")
    code, output = pair.sync.run(*pair.sync.arguments)
    assert code == 1
    assert "already committed" in output


@pytest.mark.long
def test_a_pattern_can_name_data_that_arrives_later(make_pair):
    pair = make_pair("psdb-psdb")
    pair.sync.arguments += ["--mask", "*:iban", "--allowUnmatched"]
    pair.sync.copy_and_stop()
    pair.source.accounts.insert_one({"iban": IBAN})
    pair.sync.commit("--keepSourceOpen")
    assert pair.target.accounts.find_one()["iban"] != IBAN


def store_in_format_2(sync, **changes):
    path = sync.directory / "job.json"
    job = json.loads(path.read_text()) | {"format": 2} | changes
    later = "accepted_exposures exposures former_names has_blocked_source known_fields last_rename"
    for name in (*later.split(), "patterns_accepted", "uuids"):
        del job[name]
    path.write_text(json.dumps(job))


@pytest.mark.long
def test_an_unmatched_pattern_of_a_stored_sync_is_reported_and_can_be_accepted(make_pair):
    pair = make_pair("psdb-psdb")
    sync, include = pair.sync, [f"{pair.source.name}.*", "later.*"]
    pair.source.accounts.insert_one({"_id": 1})
    sync.copy_and_stop()
    store_in_format_2(sync, include=include)
    for action in ("resume", "commit"):
        code, output = sync.run(action)
        assert code == 1
        assert "'later.*' matches no collection" in output
        assert "Nothing was copied" not in output
        assert read_request(sync.directory) == RUN  # or the next start would block the source
    pair.source.accounts.insert_one({"_id": 2})
    sync.start("resume", "--allowUnmatched")
    wait_until(lambda: pair.target.accounts.count_documents({}) == 2)
    sync.kill()
    store_in_format_2(sync)
    sync.commit("--allowUnmatched")

    store_in_format_2(sync)
    assert "has blocked the source" in sync.run("commit", "--keepSourceOpen")[1]
    sync.succeed("commit", "--allowLateWrites")
    code, output = sync.run("verify")
    assert code == 1
    assert "'later.*' matches no collection" in output
    assert f"{pair.source.name}.accounts" in output  # the documents were compared too
    sync.succeed("verify", "--allowUnmatched")


@pytest.mark.long
@pytest.mark.parametrize("is_running", [True, False])
def test_rules_follow_a_rename_and_no_real_value_is_ever_written(pair, is_running):
    db = pair.source
    db.other.insert_one({"_id": 1})
    pair.sync.arguments += ["--exclude", "*.hidden"]
    start_masked(pair)
    with pair.target.watch(max_await_time_ms=100) as written:
        if not is_running:
            pair.sync.kill()
        db.other.update_one({}, {"$set": {"n": 1}})  # it is refreshed after it has been replaced
        db.accounts.rename("hidden")
        db.hidden.rename("other", dropTarget=True)
        db.accounts.insert_one({"_id": 2, "iban": IBAN, "pin": 1234})
        db.accounts.rename("second")
        db.unrelated.insert_one({"iban": "public"})
        pair.sync.process.wait(60)
        assert "hidden is excluded" in pair.sync.run("commit", "--keepSourceOpen")[1]
        pair.sync.commit("--keepSourceOpen", "--allowRenames")
        pair.target.end.insert_one({})
        while (event := written.next())["ns"]["coll"] != "end":
            assert IBAN not in str(event)
            assert "pin" not in event.get("fullDocument", {})
    assert pair.target.other.find_one()["iban"] == pair.target.second.find_one()["iban"] != IBAN
    assert pair.target.unrelated.find_one()["iban"] == "public"


@pytest.mark.long
def test_a_rename_across_databases_stops_a_masked_sync(pair):
    db, moved = pair.source, f"{pair.source.name}moved"
    pair.sync.arguments += ["--include", f"{db.name}*"]
    start_masked(pair)
    pair.sync.kill()
    db.client.admin.command("renameCollection", f"{db.name}.accounts", to=f"{moved}.accounts")
    code, output = pair.sync.run("commit", "--keepSourceOpen")
    copies = list(pair.target.client[moved].accounts.find())
    assert (code, copies) == (1, [])
    assert "renamed from another database" in output


@pytest.mark.long
def test_a_masked_copy_commits_while_the_source_is_in_use(make_pair):
    pair = make_pair("psdb-psdb")
    start_masked(pair)
    code, output = pair.sync.run("commit")
    assert code == 1
    assert "--keepSourceOpen" in output
    stop = threading.Event()

    def write():
        while not stop.wait(0.005):
            pair.source.accounts.insert_one({"iban": IBAN})

    writer = threading.Thread(target=write)
    writer.start()
    try:
        wait_until(lambda: pair.source.accounts.count_documents({}) > 10, strict=True)
        before = set(pair.source.accounts.distinct("_id"))
        pair.sync.succeed("commit", "--keepSourceOpen")
    finally:
        stop.set()
        writer.join()
    assert before <= set(pair.target.accounts.distinct("_id"))


@pytest.mark.long
def test_a_masked_copy_blocks_the_source_on_request(make_pair):
    pair = make_pair("psdb-psdb")
    start_masked(pair)
    output = pair.sync.commit("--blockSource")
    assert "global: false" in output
    assert "reverse" not in output
    assert code_of(pair.source.accounts.insert_one, {}) == 371


@pytest.mark.parametrize(
    "arguments",
    [
        "resume --mask a.b:c",
        "resume --writesStopped",
        "commit --omit a.b:c",
        "commit --json",
        "verify --include a.*",
        "reverse --exclude a.*",
        "pause --withoutRefused",
        "status --from mongodb://127.0.0.1:1/",
        "--keepSourceOpen",
    ],
)
def test_an_action_refuses_the_flags_of_others(tmp_path, arguments):
    code, output = Sync(tmp_path, "", "").run(*arguments.split())
    assert code == 1
    assert f"--{arguments.partition('--')[2].split()[0]} applies to" in output


def test_every_flag_declares_its_actions():
    options = vars(build_parser().parse_args(["sync"]))
    general = {"action", "command", "reverse", "state", "verbose"}
    assert options.keys() - command._FLAGS.keys() == general | {"login_remedies"}
