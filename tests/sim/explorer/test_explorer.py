"""The explorer's tables are complete, its judge rejects wrong histories, and the cluster passes."""

from __future__ import annotations

from itertools import product

import pytest

from psdb_base.errors import Code
from psdb_router.commands.routes import ROUTES
from sim.explorer.__main__ import parse_case
from sim.explorer.cases import Share
from sim.explorer.changes import CHANGES
from sim.explorer.driver import Driver
from sim.explorer.exploration import Explorer, report
from sim.explorer.judge import Finding
from sim.explorer.requests import KINDS, REQUESTS
from sim.explorer.steps import Failure
from sim.explorer.suites import SUITES, stale
from support.slices import EXPLORER_SHARE

SLICES = 64
SCAN = "find-all/plain/migrate/main/main/stale/none/request-held/5"
UPDATES = "update-by-key/plain/commit/main/main/stale/none/change-held/2"
REFUSED = "upsert-many/plain/unshard/main/main/new/none/after/0"


@pytest.fixture(scope="module")
def explorer():
    with Explorer() as explorer:
        yield explorer


def check(verdicts):
    verdicts = dict(verdicts)
    assert verdicts
    if findings := {case: finding for case, finding in verdicts.items() if finding}:
        pytest.fail(report(findings), pytrace=False)


def test_every_routed_command_has_a_request():
    steps = [step for request in REQUESTS.values() for step in request.steps]
    names = {"killCursors" if step.run is Driver.abandon else step.name for step in steps}
    assert names == set(ROUTES)


def test_every_request_meets_every_change():
    assert {(case.request, case.change) for case in stale(0)} == set(product(REQUESTS, CHANGES))


def test_a_report_has_the_command_that_replays_a_case():
    text = report({parse_case(SCAN): Finding("wrong result", "")})
    assert f'make explore ARGS="--trace {SCAN}"' in text


def test_a_case_has_the_same_history_each_time(explorer):
    case = parse_case(UPDATES)
    assert explorer.history_of(case) == explorer.history_of(case)


def lose_a_row(history):
    del history.results[0]["_id 12"]


def repeat_a_row(history):
    history.results[0]["_id 12"] *= 2


def lose_a_write(history):
    history.contents["d.main 20"][0]["v"] -= 10


def see_half_of_a_commit(history):
    history.positions = [[0, 1]] * 4
    history.results[1:3] = {"n": 1, "nModified": 1}, {"n": 0, "nModified": 0}


def fail_with(code):
    def fail(history):
        history.results[-1] = Failure(code, "it", "")

    return fail


@pytest.mark.parametrize(
    ("name", "falsify", "symptom"),
    [
        (SCAN, lose_a_row, "wrong result"),
        (SCAN, repeat_a_row, "wrong result"),
        (SCAN, fail_with(Code.QUERY_PLAN_KILLED), "it fails with QueryPlanKilled (175)"),
        (UPDATES, lose_a_write, "wrong data"),
        (UPDATES, see_half_of_a_commit, "wrong result"),
        (REFUSED, fail_with(Code.SHARD_KEY_NOT_FOUND), "it fails with ShardKeyNotFound (61)"),
    ],
)
def test_the_judge_rejects_a_false_history(explorer, name, falsify, symptom):
    case = parse_case(name)
    history = explorer.history_of(case)
    assert explorer.judge.finding(case, history) is None
    falsify(history)
    assert explorer.judge.finding(case, history).symptom == symptom


def test_each_kind_of_request_during_a_migration(explorer):
    held = parse_case("find-all/plain/migrate/main/main/stale/none/change-held/12")
    cases = [held._replace(request=request, context=context) for request, context in KINDS]
    check(explorer.explore(case for case in cases if case.members == 1))


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("suite", SUITES)
def test_a_slice(explorer, suite):
    seed, number = divmod(EXPLORER_SHARE, SLICES)
    check(explorer.explore(SUITES[suite](seed), Share(number, SLICES)))


@pytest.mark.long
@pytest.mark.parametrize(
    "name",
    [
        "createIndexes/plain/reshard+rename/main/main/stale/none/request-held/8",
        "createIndexes/plain/reshard+rename/main/main/stale/none/request-held/15",
        "copy-and-watch/retryable/commit/main/main/stale/none/change-held/every",
        "createSearchIndexes/plain/removeShard/main/main",
        "createSearchIndexes/plain/movePrimary/main/main",
        "setIndexCommitQuorum/plain/removeShard/main/main",
        "update-shard-key/transaction/exchange-chunks/main/main/stale/none/request-held/commands",
    ],
)
def test_a_case_that_the_slices_rarely_reach(explorer, name):
    check(explorer.explore([parse_case(name)]))
