"""The index that wins if all trials do the same work. The winners are those of MongoDB 8.3.7."""

import pytest

from support.planner_kit import Kit

OPEN, CLOSED, POINTS = {"$gte": 1}, {"$gt": 0, "$lt": 20}, {"$in": [1, 7]}
CASES = [
    ({"a": 1, "b": POINTS}, "a", "b"),
    ({"a": POINTS, "b": CLOSED}, "a", "b"),
    ({"a": CLOSED, "b": OPEN}, "a", "b"),
    ({"a": CLOSED, "b": {"$ne": 3}}, "a", "b"),
    ({"a": OPEN, "b": 1}, "ba", "ab"),
    ({"a": OPEN, "b": CLOSED}, "b", "ab"),
    ({"a": 1, "b": OPEN}, "ab", "a"),
    ({"a": 1, "c": 1}, "a", "abc"),
    ({"a": OPEN, "b": OPEN, "c": OPEN, "d": 1}, "abc", "ad"),
    ({"a": CLOSED, "b": CLOSED, "c": CLOSED, "d": OPEN}, "abc", "abd"),
    ({"a": POINTS, "b": POINTS, "c": CLOSED}, "ab", "ac"),
]


@pytest.mark.sweep
@pytest.mark.parametrize("count", [5, 300])
@pytest.mark.parametrize(("query", "winner", "loser"), CASES)
def test_the_winner_does_not_depend_on_the_order_of_the_indexes(query, winner, loser, count):
    for names in (winner, loser), (loser, winner):
        indexes = [{"key": dict.fromkeys(name, 1), "name": name} for name in names]
        kit = Kit([dict.fromkeys("abcd", 1) for _ in range(count)], indexes)
        assert kit.winning(query)["inputStage"]["indexName"] == winner
