"""Generates collections and tables with blank keys, and checks their merges in any format."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from typing import Any

from bson import Decimal128, Int64, ObjectId
from bson.datetime_ms import DatetimeMS

from support.merge_kit import merge, store, stored
from support.transfer_kit import same_bson

_KEYS: list[Callable[[int], Any]] = [
    lambda n: f"sku{n}",
    lambda n: n,
    lambda n: DatetimeMS(n * 1000),
    lambda n: ObjectId(n.to_bytes(12)),
]
_VALUES: list[list[Any]] = [
    ["", "007", "=1+1", "'=1", "NA", "a"],
    [1, 2.0, 0.1 + 0.2, Int64(2**40)],
    [Decimal128("19.90"), Decimal128("1E+3")],
    [DatetimeMS(0), DatetimeMS(1_700_000_000_123)],
    [ObjectId(bytes(12)), ObjectId(b"x" * 12)],
    [True, False],
    [[], [1, 2], [Int64(3)]],
    [{"a": 1}, {"a": 2, "b": "x"}],
]
_MIXED = [1, 1.0, 2.5, "x", True, DatetimeMS(0), [1]]


def check_blank_keys(
    things: Any, seed: int, kind: str, table_of: Callable[[list[dict[str, Any]]], bytes]
) -> None:
    """An unedited export changes nothing, and each added row is inserted, even a copy."""
    r = random.Random(seed)
    key_of, names = r.choice(_KEYS), r.choice([["k"], ["k", "l"]])
    blanks = [None, ""] if type(key_of(0)) is str else [None]
    values = r.choice(_VALUES + [_MIXED] * (kind != "parquet"))

    def document(n: int, *, is_blank: bool) -> dict[str, Any]:
        filled = [] if is_blank else r.sample(names, r.randint(1, len(names)))
        fields = {name: r.choice(blanks) for name in names} | {"v": r.choice([*values, None])}
        fields = {name: one for name, one in fields.items() if r.random() < 0.8}
        return fields | dict.fromkeys(filled, key_of(n)) | {"group": r.choice("ab")}

    first = dict.fromkeys(names, key_of(0)) | {"v": values[-1], "group": "a"}
    rows = [first, *(document(n, is_blank=r.random() < 0.7) for n in range(1, 40))]
    store(things, [{"_id": ObjectId(), **row} for row in rows])
    before = stored(things)
    rows = r.sample(r.choice([rows, before]), len(rows))
    for mode in ("merge", "upsert"):
        result = merge(things, table_of(rows), kind, mode=mode, upsert_fields=names)
        assert result.unchanged == len(rows)
    assert same_bson(stored(things), before)

    added = [document(n, is_blank=r.random() < 0.7) for n in range(40, 50)]
    added += [document(0, is_blank=True) | {"group": "c"}] * 9
    table = table_of(r.sample(rows + added, len(rows + added)))
    merge(things, table, kind, mode=r.choice(["merge", "upsert"]), upsert_fields=names)
    after = stored(things)
    assert same_bson(after[: len(before)], before)
    groups = Counter(one["group"] for one in after[len(before) :])
    assert groups == Counter(one["group"] for one in added)

    merge(things, table_of([first, *added]), kind, mode="delete", upsert_fields=names)
    blank = [one for one in added if all(one.get(name) in (None, "") for name in names)]
    assert len(stored(things)) == len(before) - 1 + len(blank)
