"""The `updateDescription` of a change event reports the paths and values that an update wrote."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from bson.datetime_ms import DatetimeMS

from psdb_base.documents import diff
from psdb_query.context import CompileContext, make_env
from psdb_query.updates import compile_update
from psdb_shardsvr.change_streams.updates import describe

FILE = Path(__file__).parent / "update_descriptions.jsonl"
ROWS = [json.loads(line) for line in FILE.read_text(encoding="utf-8").splitlines()]


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize(
    ("document", "spec", "said"), ROWS, ids=[json.dumps(row[:2]) for row in ROWS]
)
def test_update_description(document: dict, spec: dict, said: dict) -> None:
    update = compile_update(spec, CompileContext())
    new = update.apply(document, make_env(DatetimeMS(0)))
    delta = diff.diff(document, new, update.along)
    assert diff.apply(document, delta) == new
    shown = describe(delta, expanded=True)
    assert {name: part for name, part in shown.items() if part} == said
