"""Converting a document in pieces gives the results of converting it as a whole."""

import random

import pytest
from bson import Binary, DatetimeMS, Decimal128, Int64, ObjectId, Regex, Timestamp

from psdb_base.documents.values import UNDEFINED, Symbol
from psdb_base.encoding import bson_codec, extjson, wide_documents
from psdb_base.encoding.wide_documents import fields_of, try_wide_document
from psdb_base.errors import MongoError

# Strings and nested documents that look like top-level elements mislead the search for a boundary.
DISGUISED = "\0" + "\x10a\0abcd" * 30
VALUES = [
    1, Int64(2), 1.5, None, True, "", "null", 'é\n"', "x" * 150, DISGUISED, ObjectId(bytes(12)),
    DatetimeMS(1), Decimal128("1.0"), Binary(b"\0\x02a\0", 5), Regex("a", "i"), Timestamp(1, 2),
    {f"n{n}": "v" for n in range(30)}, list(range(40)), [{"_id": 1}], {},
]  # fmt: skip


@pytest.fixture(autouse=True)
def _small_pieces(monkeypatch):
    monkeypatch.setattr(wide_documents, "LARGE_BYTES", 1000)
    monkeypatch.setattr(wide_documents, "_PIECE_BYTES", 200)
    monkeypatch.setattr(wide_documents, "_WINDOW_BYTES", 100)


def document(rng):
    values = rng.sample(VALUES, rng.randrange(1, 5))
    fields = [(f"field{n}", rng.choice(values)) for n in range(rng.randrange(150, 200))]
    if rng.randrange(3):
        fields.insert(rng.choice([0, len(fields), rng.randrange(len(fields))]), ("_id", 7))
    return dict(fields)


@pytest.mark.long
def test_the_pieces_make_up_the_document_with_its_id_first():
    rng = random.Random(1)
    for _ in range(300):
        whole = document(rng)
        raw = bson_codec.encode(whole)
        wide = try_wide_document(b"ab" + raw + b"cd", slice(2, len(raw) + 2))
        assert wide.id_field == ({"_id": 7} if "_id" in whole else {})
        assert bson_codec.encode(wide.decode()) == raw
        expected = {"_id": None, **whole} | {"_id": "new"}
        stored = bson_codec.encode(expected)
        assert wide.with_id("new") == (stored, extjson.document_line(stored, expected))
        assert fields_of(stored, ["_id", "absent", "field99"]) == {
            "_id": "new",
            "field99": whole["field99"],
        }


@pytest.mark.long
def test_a_damaged_document_is_accepted_only_if_it_is_still_valid_and_plain():
    rng, accepted = random.Random(2), 0
    for _ in range(1500):
        damaged = bytearray(bson_codec.encode(document(rng)))
        at = rng.choice([0, len(damaged) - 1, *rng.sample(range(len(damaged)), 10)])
        damaged[at] = rng.choice([0, 1, 2, 3, 6, 14, ord("$"), ord("1"), 0x7F, 0xFF])
        raw = bytes(damaged)
        try:
            is_plain = bson_codec.is_plain(raw)
        except MongoError:
            is_plain = False
        if try_wide_document(raw) is not None:
            accepted += 1
            assert is_plain
    assert 100 < accepted < 1400


@pytest.mark.parametrize(
    "element",
    [
        {"field0": "a duplicate"},
        {"$a": 1},
        {"a": {"$oid": "c"}},
        {"a": -float("nan")},
        {"a": Symbol("s")},
        {"a": UNDEFINED},
        {"a": "x" * 1000},
    ],
    ids=lambda element: repr(element)[:30],
)
def test_other_documents_are_left_to_the_ordinary_codec(element):
    raw = bson_codec.encode({f"field{n}": n for n in range(200)})
    assert try_wide_document(raw) is not None
    longer = bson_codec.with_size(raw[4:-1] + bson_codec.encode(element)[4:])
    assert try_wide_document(longer) is None


def test_an_id_that_is_not_plain_is_refused():
    wide = try_wide_document(bson_codec.encode({f"field{n}": n for n in range(200)}))
    assert wide.with_id(-float("nan")) is None
