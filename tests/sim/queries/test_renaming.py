"""A name or constant that resembles an operator changes neither an answer nor an optimization."""

from __future__ import annotations

import re
from collections import Counter
from itertools import count

import pytest

from parity.reads import scripts
from parity.reads.scenarios import Scenario
from parity.simulated import simulated
from psdb_query.switches import QUERY_OPTIMIZATIONS

pytestmark = pytest.mark.long
MISLEADING = {"n": "metadata", "t": "contextScore", "s": "functionName", "A": "$$"}
NEUTRAL = {"n": "metodata", "t": "contextScope", "s": "functoorName", "A": "$#"}
"""These have the same lengths and sort alike."""


def renamed(value, names):
    if type(value) is dict:
        return {renamed(name, names): renamed(part, names) for name, part in value.items()}
    if type(value) in (list, tuple):
        return [renamed(part, names) for part in value]
    if type(value) is str:
        return re.sub(r"\w+", lambda word: names.get(word[0], word[0]), value)
    return value


def observe(script, names, sharded):
    """Yield each read's answer under the original names, and the uses of optimizations so far."""
    with simulated(sharded=sharded) as (deployment, _):
        nodes = deployment.primaries + [deployment.entry.node] * sharded
        for answer in scripts.run(scripts.sender(deployment), renamed(script, names)):
            text = repr(answer["code"] if type(answer) is dict else answer)
            for name, other in NEUTRAL.items():
                text = text.replace(other, MISLEADING[name])
            uses = sum((Counter(node.optimizations.uses()) for node in nodes), Counter())
            yield text, {name: uses[name] for name in (*QUERY_OPTIMIZATIONS, "preparedStatements")}


@pytest.mark.parametrize("first", [0, 100])
@pytest.mark.parametrize("sharded", [False, True])
def test_renaming_keeps_answers_and_optimizations(sharded, first):
    scenarios = map(Scenario, count(first))
    scenario = next(each for each in scenarios if each.sharded == sharded and not each.is_large)
    runs = [list(observe(scenario.placed, names, sharded)) for names in (NEUTRAL, MISLEADING)]
    for query, expected, actual in zip(scenario.queries, *runs, strict=True):
        assert actual == expected, query.command


def test_shards_send_only_what_a_page_or_a_joined_view_needs():
    documents = [
        {"_id": n, "metadata": {"k": n}, "contextScore": -n, "p": "$$" * (n == 7)}
        for n in range(400)
    ]
    page = [{"$sort": {"_id": 1}}, {"$limit": 1}, {"$project": {"k": "$metadata.k"}}]
    join = {"from": "v", "pipeline": [{"$match": {"p": "$$"}}, {"$count": "n"}], "as": "j"}
    pipelines = (
        [{"$facet": {"total": [{"$count": "n"}], "page": page}}],
        [{"$match": {"_id": 0}}, {"$lookup": join}, {"$project": {"j": 1}}],
    )
    script = [
        ("admin", {"shardCollection": "d.c", "key": {"_id": "hashed"}}),
        ("d", {"insert": "c", "documents": documents}),
        ("d", {"create": "v", "viewOn": "c", "pipeline": []}),
        ("d", {"find": "c", "projection": {"_id": 1}, "sort": {"contextScore": 1}, "limit": 1}),
        *(("d", {"aggregate": "c", "pipeline": each, "cursor": {}}) for each in pipelines),
    ]
    answers, costs = zip(*scripts.measure(script, sharded=True), strict=True)
    assert answers == (
        [{"_id": 399}],
        [{"total": [{"n": 400}], "page": [{"_id": 0, "k": 0}]}],
        [{"_id": 0, "j": [{"n": 1}]}],
    )
    assert max(cost["bytes"] for cost in costs) < 12_000
