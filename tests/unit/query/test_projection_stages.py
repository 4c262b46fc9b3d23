"""`$project`, `$addFields`, `$set` and `$unset`.

Each case is (manual page, document, specification, result).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from psdb_base.errors import MongoError
from psdb_query.projection import Projection, compile_add_fields, compile_project, compile_unset
from support.expression_kit import Err
from support.filter_kit import CTX, ENV, agrees, table

Case = tuple[str, dict[str, Any], Any, Any]

RUNNER: dict[str, Any] = {
    "_id": 1,
    "runner": "Ilse",
    "laps": [71, 68, 74],
    "rests": [30, 45],
    "extra": 0,
}
ROOM: dict[str, Any] = {"_id": 1, "type": "attic", "fittings": {"lamps": 4, "sockets": 6}}
LIST: dict[str, Any] = {"_id": 1, "a": [{"b": 1, "c": 2}, 5, [{"b": 3}]]}


def outcome(compile_: Callable[..., Projection], doc: dict[str, Any], spec: Any) -> Any:
    before = repr(doc)
    try:
        out = compile_(spec, CTX).apply(doc, ENV)
    except MongoError as error:
        return error
    assert repr(doc) == before
    return out


PROJECT: list[Case] = [
    (
        "$project",
        RUNNER,
        {"runner": 1, "rests": 1},
        {"_id": 1, "runner": "Ilse", "rests": [30, 45]},
    ),
    ("$project", RUNNER, {"_id": 0, "runner": 1}, {"runner": "Ilse"}),
    ("$project", RUNNER, {"laps": 0, "rests": 0, "_id": 0}, {"runner": "Ilse", "extra": 0}),
    ("$project", RUNNER, {"_id": 0, "total": {"$sum": "$laps"}}, {"total": 213}),
    (
        "$project",
        RUNNER,
        {"_id": 0, "n": "$runner", "c": {"d": "$extra"}},
        {"n": "Ilse", "c": {"d": 0}},
    ),
    (
        "$project",
        RUNNER,
        {"_id": 0, "c": {"d": {"$literal": 1}, "e": "x"}},
        {"c": {"d": 1, "e": "x"}},
    ),
    (
        "$project",
        RUNNER,
        {"_id": 0, "both": ["$runner", "$extra", "$z"]},
        {"both": ["Ilse", 0, None]},
    ),
    (
        "$project",
        RUNNER,
        {"_id": 0, "extra": {"$cond": [{"$eq": ["$extra", 0]}, "$$REMOVE", "$extra"]}},
        {},
    ),
    ("$project", ROOM, {"fittings.lamps": 1}, {"_id": 1, "fittings": {"lamps": 4}}),
    (
        "$project",
        ROOM,
        {"fittings": {"lamps": 0}, "_id": 0},
        {"type": "attic", "fittings": {"sockets": 6}},
    ),
    ("$project", ROOM, {"_id": 0, "fittings.lamps": "$type"}, {"fittings": {"lamps": "attic"}}),
    ("$project", ROOM, {"_id": 0, "type.x": "$fittings.lamps"}, {"type": {"x": 4}}),
    ("$project", LIST, {"_id": 0, "a.b": 1}, {"a": [{"b": 1}, [{"b": 3}]]}),
    ("$project", LIST, {"_id": 0, "a.b": 0}, {"a": [{"c": 2}, 5, [{}]]}),
    ("$project", LIST, {"_id": 0, "a.b": "$_id"}, {"a": [{"b": 1}, {"b": 1}, [{"b": 1}]]}),
    ("$project", RUNNER, {"_id": 0, "first": {"$slice": ["$laps", 1]}}, {"first": [71]}),
    (
        "$project",
        RUNNER,
        {},
        Err(
            51272,
            "Invalid $project :: caused by :: "
            "projection specification must have at least one field",
        ),
    ),
    ("$project", RUNNER, "x", Err(15969, "$project specification must be an object")),
    (
        "$project",
        RUNNER,
        {"a": 1, "b": 0},
        Err(
            31254,
            "Invalid $project :: caused by :: "
            "Cannot do exclusion on field b in inclusion projection",
        ),
    ),
    (
        "$project",
        RUNNER,
        {"a.$": 1},
        Err(
            31324,
            "Invalid $project :: caused by :: "
            "Cannot use positional projection in aggregation projection",
        ),
    ),
    ("$project", RUNNER, {"a.$.b": 1}, Err(31394)),
    ("$project", RUNNER, {"rests": {"$slice": 1}}, Err(28667)),
    (
        "$project",
        RUNNER,
        {"rests": {"$elemMatch": {"x": 1}}},
        Err(168, "Invalid $project :: caused by :: Cannot use $elemMatch in this context"),
    ),
    ("$project", RUNNER, {"a": {"$nope": 1}}, Err(31325)),
    ("$project", RUNNER, {"a": {}}, Err(51270)),
    ("$project", RUNNER, {"a": 1, "a.b": 1}, Err(31249)),
]

ADD: list[Case] = [
    (
        "$addFields",
        RUNNER,
        {"total": {"$sum": "$laps"}, "rested": {"$sum": "$rests"}},
        {**RUNNER, "total": 213, "rested": 75},
    ),
    (
        "$addFields",
        ROOM,
        {"fittings.floor": "oak"},
        {**ROOM, "fittings": {"lamps": 4, "sockets": 6, "floor": "oak"}},
    ),
    (
        "$addFields",
        ROOM,
        {"type": "cellar"},
        {"_id": 1, "type": "cellar", "fittings": {"lamps": 4, "sockets": 6}},
    ),
    ("$addFields", ROOM, {"_id": "$type"}, {**ROOM, "_id": "attic"}),
    ("$addFields", ROOM, {"n": 1, "t": True, "f": False}, {**ROOM, "n": 1, "t": True, "f": False}),
    ("$addFields", ROOM, {"n": None}, {**ROOM, "n": None}),
    ("$addFields", ROOM, {"n": {}}, {**ROOM, "n": {}}),
    ("$addFields", ROOM, {"n": []}, {**ROOM, "n": []}),
    ("$addFields", ROOM, {"n": "$nothing"}, ROOM),
    ("$addFields", ROOM, {"type": "$nothing"}, {"_id": 1, "fittings": {"lamps": 4, "sockets": 6}}),
    ("$addFields", ROOM, {"type": "$$REMOVE"}, {"_id": 1, "fittings": {"lamps": 4, "sockets": 6}}),
    ("$addFields", ROOM, {"n.x": "$nothing"}, {**ROOM, "n": {}}),
    (
        "$addFields",
        ROOM,
        {"fittings": {"lamps": 2}},
        {**ROOM, "fittings": {"lamps": 2, "sockets": 6}},
    ),
    (
        "$addFields",
        ROOM,
        {"fittings": {"$literal": {"lamps": 2}}},
        {**ROOM, "fittings": {"lamps": 2}},
    ),
    ("$addFields", ROOM, {"type.x": 1}, {**ROOM, "type": {"x": 1}}),
    ("$addFields", ROOM, {"a.b.c": 1}, {**ROOM, "a": {"b": {"c": 1}}}),
    ("$addFields", ROOM, {"a": {"b": {"c": "$type"}}}, {**ROOM, "a": {"b": {"c": "attic"}}}),
    ("$addFields", ROOM, {"a": {"b": 1}, "a.c": 2}, {**ROOM, "a": {"b": 1, "c": 2}}),
    (
        "$addFields",
        LIST,
        {"a.z": 0},
        {"_id": 1, "a": [{"b": 1, "c": 2, "z": 0}, {"z": 0}, [{"b": 3, "z": 0}]]},
    ),
    (
        "$addFields",
        LIST,
        {"a.b": "$_id"},
        {"_id": 1, "a": [{"b": 1, "c": 2}, {"b": 1}, [{"b": 1}]]},
    ),
    ("$addFields", {"_id": 1, "a": []}, {"a.z": 0}, {"_id": 1, "a": []}),
    ("$addFields", {"_id": 1, "x": 1, "y": 2}, {"x": "$y", "y": "$x"}, {"_id": 1, "x": 2, "y": 1}),
    (
        "$addFields",
        RUNNER,
        {"laps": {"$concatArrays": ["$laps", [7]]}},
        {**RUNNER, "laps": [71, 68, 74, 7]},
    ),
    ("$addFields", ROOM, {}, ROOM),
    (
        "$addFields",
        ROOM,
        1,
        Err(40272, "$addFields specification stage must be an object, got int"),
    ),
    ("$addFields", ROOM, {"a": 1, "a.b": 2}, Err(40176)),
    ("$addFields", ROOM, {"a.b": 1, "a": 2}, Err(40176)),
    ("$addFields", ROOM, {"a": {"b.c": 1}}, Err(40183)),
    ("$addFields", ROOM, {"a": {"$add": [1], "b": 1}}, Err(40181)),
    ("$addFields", ROOM, {"a": {"$nope": 1}}, Err(168)),
    ("$addFields", ROOM, {"a.": 1}, Err(40353)),
    ("$addFields", ROOM, {"$a": 1}, Err(16410)),
    ("$addFields", ROOM, {"a..b": 1}, Err(15998)),
]

UNSET: list[Case] = [
    ("$unset", ROOM, "type", {"_id": 1, "fittings": {"lamps": 4, "sockets": 6}}),
    ("$unset", ROOM, ["type"], {"_id": 1, "fittings": {"lamps": 4, "sockets": 6}}),
    ("$unset", ROOM, ["type", "fittings.lamps"], {"_id": 1, "fittings": {"sockets": 6}}),
    ("$unset", ROOM, ["_id", "nothing"], {"type": "attic", "fittings": {"lamps": 4, "sockets": 6}}),
    ("$unset", ROOM, "type.x", ROOM),
    ("$unset", LIST, "a.b", {"_id": 1, "a": [{"c": 2}, 5, [{}]]}),
    ("$unset", ROOM, 1, Err(31002, "$unset specification must be a string or an array")),
    ("$unset", ROOM, [], Err(31119)),
    ("$unset", ROOM, ["a", 1], Err(31120)),
    (
        "$unset",
        ROOM,
        ["a", "a.b"],
        Err(31249, "Invalid $unset :: caused by :: Path collision at a.b remaining portion b"),
    ),
    ("$unset", ROOM, ["a.b", "a"], Err(31250)),
    ("$unset", ROOM, "$a", Err(16410)),
    ("$unset", ROOM, "", Err(40352)),
]


@table(PROJECT)
def test_project(case: Case) -> None:
    page, doc, spec, expected = case
    agrees(page, outcome(compile_project, doc, spec), expected)


@pytest.mark.sweep(step=5)
@table(ADD)
def test_add_fields(case: Case) -> None:
    page, doc, spec, expected = case
    agrees(page, outcome(compile_add_fields, doc, spec), expected)


@table(UNSET)
def test_unset(case: Case) -> None:
    page, doc, spec, expected = case
    agrees(page, outcome(compile_unset, doc, spec), expected)


def test_errors_name_the_stage_as_written() -> None:
    with pytest.raises(MongoError, match=r"Invalid \$set :: caused by :: "):
        compile_add_fields({"a.": 1}, CTX, "$set")


def test_projections_expose_their_paths_to_the_planner() -> None:
    added = compile_add_fields({"a": "$b", "c.d": 1}, CTX)
    assert added.kind == "addition"
    assert added.added == {"a", "c.d"}
    removed = compile_unset(["a", "b.c"], CTX)
    assert removed.removed == {"a", "b.c"}
    assert removed.paths is None
