"""The namespaces that a sync selects, and the fields that it omits or masks."""

from __future__ import annotations

import string
from decimal import Decimal

import pytest
from bson import Binary, Code, DatetimeMS, Decimal128, Int64, ObjectId, Regex, Timestamp
from hypothesis import given
from hypothesis import strategies as st

from psdb.sync.errors import SyncError
from psdb.sync.job import Job
from psdb.sync.masking import Masker
from psdb.sync.selection import Selection
from psdb.sync.transfer import BATCH_BYTES, batches
from psdb_base.documents import order
from psdb_base.documents.repeated_names import from_pairs
from psdb_base.documents.values import DBPointer, Symbol
from psdb_base.encoding.bson_codec import decode, encode

SECRET = "00" * 16
DAY_MS = 86_400_000
mask = Masker(bytes.fromhex(SECRET)).mask


def selection(**options: list[str]) -> Selection:
    return Selection(Job("from", "to", secret=SECRET, **options))


def stored(value):
    """Return a value with the type that it has after a round trip through BSON."""
    return decode(encode({"": value}))[""]


@pytest.mark.parametrize(
    ("options", "ns", "included"),
    [
        ({}, "shop.items", True),
        ({"include": ["shop.*"]}, "shop.items", True),
        ({"include": ["shop.*"]}, "shopping.items", False),
        ({"exclude": ["*.logs"]}, "shop.logs", False),
        ({"include": ["shop.*"], "exclude": ["shop.logs"]}, "shop.items", True),
    ],
)
def test_patterns_select_namespaces(options: dict[str, list[str]], ns: str, included: bool) -> None:
    assert selection(**options).includes(ns) is included


def test_fields_are_omitted_and_masked_inside_arrays() -> None:
    rules = selection(omit=["shop.*:people.phone"], mask=["shop.users:people.mail"])
    people = [{"phone": "1", "mail": "Eve-7@x.org"}, {"mail": "Eve-7@x.org"}]
    raw = encode({"_id": 1, "people": people})
    first, second = decode(rules.rewrite("shop.users", raw))["people"]
    assert list(first) == ["mail"]
    assert first == second
    mail = first["mail"]
    assert mail != "Eve-7@x.org"
    assert [mail[position] for position in (3, 5, 7)] == ["-", "@", "."]
    assert mail[0].isupper()
    assert mail[4].isdigit()
    assert rules.rewrite("other.users", raw) == raw


def test_overlapping_rules_mask_a_value_once() -> None:
    rules = selection(mask=["shop.*:owner.mail", "shop.users:owner"])
    raw = encode({"owner": {"mail": "eve@x.org"}})
    assert rules.rewrite("shop.users", raw) == rules.rewrite("shop.orders", raw) != raw


@pytest.mark.long
@given(
    st.one_of(
        st.text(),
        st.text(min_size=130, max_size=140),
        st.integers(-(2**63), 2**63 - 1),
        st.floats(allow_nan=False),
        st.decimals(-(10**20), 10**20, places=4).map(Decimal128),
        st.binary(),
        st.booleans(),
        st.none(),
        st.integers(-(2**63), 2**63 - 1).map(DatetimeMS),
    ).map(stored)
)
def test_a_masked_value_keeps_its_type_and_is_deterministic(value: object) -> None:
    masked = mask(value)
    assert type(stored(masked)) is type(value)
    assert mask(value) == masked
    if isinstance(value, str | bytes):
        assert len(masked) == len(value)


@pytest.mark.parametrize(
    "value",
    [
        2**31 - 1,
        -(2**31),
        Int64(123),
        Int64(2**63 - 1),
        19.99,
        1e300,
        Decimal128("19.90"),
        Decimal128("1234567E+6000"),
        DatetimeMS(1_700_000_000_123),
        ObjectId("0123456789abcdef01234567"),
        Binary(bytes(16), 4),
        Timestamp(5, 6),
        Code("secret()"),
        Regex("secret"),
        Symbol("secret"),
        DBPointer("a.secret", ObjectId(bytes(12))),
        "Иван 山田",
    ],
    ids=repr,
)
def test_values_of_every_type_change_and_keep_their_type(value) -> None:
    masked = stored(mask(value))
    assert type(masked) is type(value)
    assert not order.equal(masked, value)


def test_masked_values_keep_their_format() -> None:
    key = ObjectId()
    assert len(str(mask(Int64(123)))) == 3
    assert mask(Decimal128("19.90")).to_decimal().as_tuple().exponent == -2
    assert int(mask(DatetimeMS(20_000 * DAY_MS))) % DAY_MS == 0
    assert mask([{"a": key}]) == [{"a": mask(key)}]
    assert mask("Eve@X.org").lower() == mask("eve@x.org")


@pytest.mark.parametrize("number", [0, 7, -7, 2**31, 2**53, 2**60, -(2**63), 2**70, 19.5, -0.375])
def test_equal_numbers_of_different_types_stay_equal(number) -> None:
    forms = [float(number), Decimal128(Decimal(number))]
    if isinstance(number, int) and number < 2**63:
        forms += [stored(number), Int64(number)]
    assert len({order.key(mask(form)) for form in forms}) == 1


@pytest.mark.sweep
@pytest.mark.parametrize(
    "values",
    [
        range(-200, 1100),
        range(2**31 - 300, 2**31 + 300),
        [Int64(2**53 + n) for n in range(-150, 150)],
        [n / 8 for n in range(300)] + [Decimal128(f"{n}E-2") for n in range(400)],
        [f"user{n}" for n in range(500)],
        [a + b for a in string.ascii_letters[20:32] + "é-7" for b in string.ascii_letters],
        [bytes([n]) for n in range(256)],
        [DatetimeMS(n * DAY_MS) for n in range(600)],
    ],
    ids=lambda values: repr(values[0]),
)
def test_different_values_stay_different(values) -> None:
    distinct = {order.key(value) for value in values}
    assert len({order.key(mask(stored(value))) for value in values}) == len(distinct)


@pytest.mark.parametrize("text", ["mail", "shop.users:", ":mail", "shop.users:_id"])
def test_an_invalid_field_is_rejected(text: str) -> None:
    with pytest.raises(SyncError):
        selection(mask=[text])


def test_batches_are_bounded_by_bytes_and_by_count() -> None:
    megabyte = 1024 * 1024
    assert [len(batch) for batch in batches([megabyte] * 9, int)] == [4, 4, 1]
    assert list(batches([1, BATCH_BYTES + 1, 1], int)) == [[1], [BATCH_BYTES + 1], [1]]
    assert [len(batch) for batch in batches([1] * 2500, int)] == [1000, 1000, 500]


def test_every_occurrence_of_a_name_is_omitted_or_masked():
    source = from_pairs([("_id", 1), ("a", "x"), ("b", "first"), ("a", "y"), ("b", "second")])
    copied = selection(omit=["d.c:a"], mask=["d.c:b"]).rewrite("d.c", encode(source))
    assert list(decode(copied).items()) == [("_id", 1), ("b", mask("first")), ("b", mask("second"))]
