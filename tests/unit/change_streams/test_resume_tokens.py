"""Resume tokens: ordering, round trips and invalid input."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest

from psdb_base.errors import MongoError
from psdb_base.identifiers.resume_tokens import (
    event_token,
    fragment_token,
    high_water_mark,
    invalidate_token,
    parse,
)

UUID, LATER = bytes(15) + b"\1", bytes(15) + b"\2"


def test_tokens_sort_like_their_contents() -> None:
    event = event_token(5, 0, UUID, b"a")
    texts = [
        high_water_mark(5),
        event,
        fragment_token(event, 0),
        fragment_token(event, 1),
        fragment_token(event, 200),
        invalidate_token(event),
        event_token(5, 1, UUID, b"a"),
        event_token(5, 1, LATER, b"a"),
        event_token(5, 63, UUID, b"a"),
        event_token(5, 127, UUID, b"a"),
        event_token(5, 128, UUID, b"a"),
        event_token(5, 1 << 32, UUID, b"a"),
        high_water_mark(6),
        event_token(6, 0, None, b""),
        high_water_mark(1 << 32),
    ]
    for earlier, later in pairwise(texts):
        assert earlier < later


def test_token_fields_round_trip() -> None:
    event = event_token(7 << 32 | 3, 300, UUID, b"a")
    assert parse({"_data": event}) == (event, 7 << 32 | 3, True, False, None)
    assert parse({"_data": event.lower()}).data == event
    assert parse({"_data": invalidate_token(event)}).is_invalidate
    for fragment in (0, 1, 500):
        assert parse({"_data": fragment_token(event, fragment)}) == (
            event,
            7 << 32 | 3,
            True,
            False,
            fragment,
        )
    assert parse({"_data": high_water_mark(9)}).time == 9


@pytest.mark.parametrize(
    ("token", "code"),
    [
        ({}, 40647),
        ({"_data": 1}, 40647),
        ({"_data": ""}, 40649),
        ({"_data": "zz"}, 9),
        ({"_data": "8263"}, 260),
        ({"_data": "00" * 40}, 260),
        ({"_data": event_token(5, 0, UUID, b"a")[:-4]}, 260),
        ({"_data": event_token(5, 0, UUID, b"a") + "FFFFFF04"}, 260),
    ],
)
def test_invalid_tokens_are_rejected(token: Any, code: int) -> None:
    with pytest.raises(MongoError) as caught:
        parse(token)
    assert caught.value.code == code
