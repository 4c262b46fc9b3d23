"""An outage stops only what needs the failed part, and the manual's table says what that is."""

from __future__ import annotations

import pytest

from sim.explorer.cases import Share
from sim.explorer.dataset import B, C
from sim.explorer.deployments import CONFIG
from sim.explorer.exploration import by_opening
from sim.explorer.outages.exploration import SUITES, Explorer, groups_of, parse_case, report
from sim.explorer.outages.needs import needs_of
from sim.explorer.outages.requests import SILENCE_SECONDS, Outage, outcomes
from sim.explorer.requests import REQUESTS
from support.slices import EXPLORER_SHARE
from support.sources import ROOT

SLICES = 16
COLUMNS = {
    "Another shard is down": (C, "minority"),
    "A shard that it uses is down": (B, "minority"),
    "No config primary": (CONFIG, "minority"),
    "No config server": (CONFIG, "stopped"),
}
ROWS = {
    "Read or write": [("find-all", "plain"), ("update-by-key", "retryable")],
    "Transaction": [("update-many", "snapshot-transaction")],
    "Join": [("lookup", "plain")],
    "`createIndexes` of an existing index": [("createIndexes-existing", "plain")],
    "`$merge`": [("merge-second-database", "plain")],
    "First use of a collection on a router": [("find-all", "plain", "open", "empty")],
    "Login, or request of a user who was cached 30 seconds ago": [
        ("find-all", "plain", "secured", cache) for cache in ("empty", "expired")
    ],
    "New index on a sharded collection": [("createIndexes", "plain")],
    "Drop or rename of a sharded collection, or `dropDatabase`": [
        (name, "plain") for name in ("drop", "rename", "dropDatabase")
    ],
    "Change stream": [("watch", "retryable")],
}
"""The requests that stand for each row of the manual: name, context, security and cache."""


@pytest.fixture(scope="module")
def explorer():
    with Explorer() as explorer:
        yield explorer


def check(explorer, groups):
    verdicts = [pair for group in groups for pair in explorer.explore(group)]
    assert verdicts
    if reports := [report(case, finding) for case, finding in verdicts if finding]:
        pytest.fail("\n".join(reports), pytrace=False)


@pytest.mark.parametrize(
    ("request_name", "layout", "shards"),
    [
        ("find-all", "unsharded", "0"),
        ("find-all", "split", "01"),
        ("find-range", "split", "0"),
        ("find-view", "away", "01"),
        ("lookup", "mostly-away", "1"),
        ("union", "mostly-away", "01"),
        ("update-shard-key", "split", "01"),
    ],
)
def test_the_needs_follow_from_the_placement(request_name, layout, shards):
    needs = needs_of(REQUESTS[request_name].steps, layout)
    assert needs.shards == {f"shard{number}" for number in shards}


def test_requests_without_a_config_primary(explorer):
    case = parse_case("lookup/transaction/split/config/minority/none/secured/empty")
    others = (case._replace(request=name) for name in ("insert", "update-many"))
    check(explorer, [[case, *others]])


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("suite", SUITES)
def test_a_slice(explorer, suite):
    seed, number = divmod(EXPLORER_SHARE, SLICES)
    check(explorer, groups_of(suite, seed, Share(number, SLICES)))


def table_of_the_manual():
    text = (ROOT / "docs/reference/sharding.md").read_text("utf-8")
    lines = text[text.index("| Request | Another shard") :].partition("\n\n")[0].splitlines()
    (_, *columns), _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
    return {name: dict(zip(columns, cells, strict=True)) for name, *cells in rows}


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("column", COLUMNS)
def test_the_table_of_the_manual(explorer, column):
    table = table_of_the_manual()
    expected = {
        Outage(name, context, "split", *COLUMNS[column], "none", *others): cells[column]
        for row, cells in table.items()
        for name, context, *others in ROWS[row]
    }
    found = {
        case: "continues" if results == usual and seconds < SILENCE_SECONDS else "stops"
        for group in by_opening(expected)
        for case, (usual, _), (results, seconds) in explorer.site(group[0]).call(outcomes, group)
    }
    assert list(table) == list(ROWS)
    assert found == expected
