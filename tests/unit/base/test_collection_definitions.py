"""The rules by which `psdb sync` and `movePrimary` compare and reproduce definitions."""

from __future__ import annotations

import pytest
from bson import Int64, Timestamp, encode

from psdb_base import collection_definitions as definitions


def definition(*indexes, **options):
    specs = [{"v": 2, "name": "i", "key": {"a": 1}, **index} for index in indexes]
    return definitions.from_listing({"name": "c", "options": options}, specs)


@pytest.mark.parametrize(
    ("source", "target"),
    [
        (definition(), definition(validationLevel="strict", validationAction="error")),
        (definition(capped=True, size=9), definition(capped=True, size=Int64(9), max=2**31 - 1)),
        (definition(collation={"a": 1, "b": 2}), definition(collation={"b": 2, "a": 1})),
        (
            definition({"collation": {"version": "57.1"}}),
            definition({"collation": {"version": "75"}}),
        ),
        (definition({"unique": True}), definition({"unique": 1, "prepareUnique": True})),
        (definition({}), definition({"v": 1, "background": True, "sparse": False})),
        (definition({"2dsphereIndexVersion": 3}), definition({"2dsphereIndexVersion": 4})),
    ],
)
def test_equivalent_definitions_are_equal(source, target):
    assert definitions.differences(source, target) == []
    assert definitions.alter_commands(source, target) == []


@pytest.mark.parametrize(
    ("source", "target"),
    [
        (definition(), definition(unknownOption=1)),
        (definition({}), definition({"unknownOption": 1})),
        (definition({}), definition({"expireAfterSeconds": 0})),
        (definition({}), definition()),
        (definition({"key": {"a": 1, "b": 1}}), definition({"key": {"b": 1, "a": 1}})),
        (definition(validator={"a": 1}), definition(validator={"a": True})),
        (
            definition(viewOn="d", pipeline=[{"$sort": {"a": 1, "b": 1}}]),
            definition(viewOn="d", pipeline=[{"$sort": {"b": 1, "a": 1}}]),
        ),
    ],
)
def test_any_other_difference_is_found_in_both_directions(source, target):
    assert len(definitions.differences(source, target)) == 1
    assert len(definitions.differences(target, source)) == 1


def test_an_unknown_option_requires_recreating_the_collection():
    assert not definitions.can_alter(definition(unknownOption=1), definition())
    assert definitions.can_alter(definition(), definition(expireAfterSeconds=5))
    assert definitions.alter_commands(definition(), definition(expireAfterSeconds=5)) == [
        {"collMod": "c", "expireAfterSeconds": "off"}
    ]


def test_only_measurements_are_compared_without_field_order():
    series = definition(timeseries={"timeField": "t", "metaField": "m"})
    first = encode({"t": 1, "m": {"a": 1, "b": 2}, "v": {"x": 1, "y": 2}})
    reordered = encode({"m": {"b": 2, "a": 1}, "v": {"x": 1, "y": 2}, "t": 1})
    other_value = encode({"t": 1, "m": {"a": 1, "b": 2}, "v": {"y": 2, "x": 1}})
    comparable = definitions.comparable_document
    assert comparable(series, first) == comparable(series, reordered)
    assert comparable(series, first) != comparable(series, other_value)
    assert comparable(definition(), first) != comparable(definition(), reordered)


def test_the_timestamp_option_is_sent_only_when_needed():
    assert definitions.write_options([encode({"a": Int64(0), "b": {"t": Timestamp(0, 0)}})]) == {}
    assert definitions.write_options([encode({"t": Timestamp(0, 0)})]) == {
        "bypassEmptyTsReplacement": True
    }
