"""Projections of encoded documents, compared with those of decoded ones."""

from __future__ import annotations

import random

import pytest

from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_query.columnar.bson_projection import project, selection_of
from psdb_query.columnar.fallback import attempt
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.projection import compile_projection
from psdb_shardsvr.reads.projector import Projector
from psdb_store.records.record import NOT_PLAIN, Record
from support.thresholds import shrunk

NAMES = ["a", "b", "c", "a_longer_name"]
SMALL = {
    "psdb_base.encoding.raw_fields._DECODED_BYTES_PER_FIELD": 1,
    "psdb_query.columnar.bson_projection._SLICED_BYTES_MIN": 1,
}


def _object(rng, depth):
    return {name: _value(rng, depth - 1) for name in rng.sample(NAMES, rng.randrange(5))}


def _value(rng, depth):
    kind = rng.randrange(4) if depth > 0 else 0
    if kind == 0:
        return rng.choice([1, 2.5, None, "a\0", "b" * 120])
    if kind == 1:
        element = _value if rng.random() < 0.1 else _object
        elements = [element(rng, depth - 1) for _ in range(rng.randrange(3))]
        return [elements] if rng.random() < 0.2 else elements
    return _object(rng, depth)


@pytest.mark.sweep("default")
@pytest.mark.parametrize("thresholds", [{}, SMALL], ids=["default", "small"])
def test_every_way_to_project_gives_the_same_bytes(thresholds):
    rng, vectorized = random.Random(1), 0
    with shrunk(thresholds):
        for _ in range(200):
            documents = [{"_id": n} | _object(rng, 4) for n in range(rng.choice((1, 3, 9)))]
            paths = [".".join(rng.choices(NAMES, k=rng.choice((1, 1, 2, 3)))) for _ in range(3)]
            spec = dict.fromkeys(paths, rng.randrange(2))
            spec |= rng.choice([{}, {}, {"_id": 0}, {"x": "$b.c"}, {"c": {"$slice": 1}}])
            try:
                projection = compile_projection(spec, DEFAULT_CONTEXT)
            except MongoError:
                continue
            raws = list(map(encode, documents))
            expected = [encode(projection.apply(document, {})) for document in documents]
            projector, records = Projector(projection, {}), [Record(1, raw, 0) for raw in raws]
            assert [projector.project(None, [each])[0] for each in records] == expected, spec
            assert projector.project(None, records) == expected, spec
            exact = [Record(1, raw, 0, doc=NOT_PLAIN) for raw in raws]
            assert projector.project(None, exact) == expected, spec
            if (selection := selection_of(projection)) is not None:
                copied = attempt(project, raws, selection, including=projection.kind == "inclusion")
                assert copied in (None, expected), spec
                vectorized += copied is not None
    assert vectorized > 50
