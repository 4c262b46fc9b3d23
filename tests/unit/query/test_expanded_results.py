"""A result that shares one large value many times is refused before it is encoded."""

from __future__ import annotations

import pytest

from psdb_base.errors import MongoError
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.projection import compile_add_fields, compile_projection
from psdb_query.updates import compile_update

TEXT = "x" * 2**20
DOCUMENT = {"_id": 1, "s": TEXT}


def results(count):
    """Return functions that make `count` copies of the text, or more."""
    names = [f"f{n}" for n in range(count)]
    copies = dict.fromkeys(names, "$s")
    indirect = {"o": {name: {"$ifNull": ["$s", 0]} for name in names}}
    elements = DOCUMENT | {"a": [0] * count, "m": [[0] * 5] * (count // 5)}

    def update(spec, filters=None):
        return lambda: compile_update(spec, DEFAULT_CONTEXT, filters).apply(elements, {})

    def project(compile_, spec):
        return lambda: compile_(spec, DEFAULT_CONTEXT).apply(DOCUMENT, {})

    return {
        "all elements": update({"$set": {"a.$[]": TEXT}}),
        "array filter": update({"$set": {"a.$[e]": {"in": [TEXT]}}}, [{"e": 0}]),
        "nested arrays": update({"$set": {"m.$[].$[]": TEXT}}),
        "pipeline update": update([{"$set": copies}]),
        "replacement": update([{"$replaceWith": {"_id": 1, **copies}}]),
        "find": project(compile_projection, copies),
        "find, nested": project(compile_projection, indirect),
        "find, in an array": lambda: compile_projection({"a.x": "$s"}, DEFAULT_CONTEXT).apply(
            elements, {}
        ),
        "pipeline update, in an array": update([{"$set": {"a.x": "$s"}}]),
        "$set": project(compile_add_fields, {"list": ["$s"] * count}),
    }


@pytest.mark.sweep("replacement")
@pytest.mark.parametrize("kind", results(0))
def test_only_a_huge_result_is_refused(kind):
    assert repr(results(10)[kind]()).count(TEXT) >= 10
    with pytest.raises(MongoError) as refused:
        results(200)[kind]()
    assert refused.value.code == 13548
