"""Which documents a sync takes, and how it hides values."""

from __future__ import annotations

import datetime

import pytest
from bson import Int64, ObjectId, encode
from bson.raw_bson import RawBSONDocument
from hypothesis import given
from hypothesis import strategies as st

from psdb.sync.job import Job, SyncError
from psdb.sync.rewriting import Choice

SECRET = "00" * 16


def choice(**options: list[str]) -> Choice:
    return Choice(Job("from", "to", secret=SECRET, **options))


@pytest.mark.parametrize(
    ("options", "ns", "taken"),
    [
        ({}, "shop.items", True),
        ({"include": ["shop.*"]}, "shop.items", True),
        ({"include": ["shop.*"]}, "shopping.items", False),
        ({"exclude": ["*.logs"]}, "shop.logs", False),
        ({"include": ["shop.*"], "exclude": ["shop.logs"]}, "shop.items", True),
    ],
)
def test_patterns_say_what_is_taken(options: dict[str, list[str]], ns: str, taken: bool) -> None:
    assert choice(**options).takes(ns) is taken


def test_fields_are_left_out_and_hidden_in_arrays_too() -> None:
    rewrite = choice(omit=["shop.*:people.phone"], mask=["shop.users:people.mail"]).rewriter(
        "shop.users"
    )
    assert rewrite is not None
    found = rewrite(
        RawBSONDocument(
            encode(
                {
                    "_id": 1,
                    "people": [{"phone": "1", "mail": "Eve-7@x.org"}, {"mail": "Eve-7@x.org"}],
                }
            )
        )
    )
    first, second = found["people"]
    assert list(first) == ["mail"]
    assert first == second
    mail = first["mail"]
    assert mail != "Eve-7@x.org"
    assert [mail[place] for place in (3, 5, 7)] == ["-", "@", "."]
    assert mail[0].isupper()
    assert mail[4].isdigit()
    assert choice(omit=["shop.*:people.phone"]).rewriter("other.users") is None


@given(
    st.one_of(
        st.text(),
        st.integers(-(2**63), 2**63 - 1),
        st.floats(allow_nan=False),
        st.binary(),
        st.booleans(),
        st.none(),
        st.datetimes(datetime.datetime(1970, 6, 1), datetime.datetime(9000, 1, 1)),
    )
)
def test_a_hidden_value_keeps_its_type_and_is_the_same_each_time(value: object) -> None:
    hidden = choice().masked(value)
    assert type(hidden) is type(value)
    assert choice().masked(value) == hidden
    encode({"": hidden})
    if isinstance(value, str | bytes):
        assert len(hidden) == len(value)


def test_other_types_keep_their_form() -> None:
    number, key = Int64(123), ObjectId()
    assert isinstance(choice().masked(number), Int64)
    assert len(str(choice().masked(number))) == 3
    assert isinstance(choice().masked(key), ObjectId)
    assert choice().masked([{"a": key}]) == [{"a": choice().masked(key)}]


@pytest.mark.parametrize("text", ["mail", "shop.users:", ":mail", "shop.users:_id"])
def test_what_names_no_field_is_refused(text: str) -> None:
    with pytest.raises(SyncError):
        choice(mask=[text])
