"""Generated collections pass through an export, another library, and a merge or an import."""

from __future__ import annotations

import copy
import random
from decimal import Decimal
from typing import Any

import pytest
from bson import Binary, Code, Decimal128, Int64, MinKey, ObjectId, Regex, Timestamp
from bson.datetime_ms import DatetimeMS

from dataframes.libraries import REWRITERS, comparable, rewritten
from psdb.transfer import spool
from psdb.transfer.errors import TransferError
from psdb_base.documents import order
from support.blank_keys import check_blank_keys
from support.export_kit import psdb
from support.merge_kit import merge, store, stored
from support.slices import size
from support.transfer_kit import export, same_bson

NAMES = ["a", "b", "c", "No.", "x.y", "two  words", "0", "é", "É", "price (USD)", "*", "^a$"]
TEXTS = ["", " a ", "007", "10115", "NA", "{}", "2026-01-31", "65a000000000000000000001", "é\0"]
KEYS = {
    "binary": lambda r: r.randbytes(r.choice([1, 12, 16])),
    "date": lambda r: DatetimeMS(r.randrange(-62_135_596_800_000, 253_402_300_800_000)),
    "decimal": lambda r: Decimal128(Decimal(r.randrange(-9999, 9999)).scaleb(-r.randrange(4))),
    "double": lambda r: r.choice([r.random(), float(r.randrange(99)), 1e300]),
    "int": lambda r: r.randrange(-(2**31), 2**31),
    "long": lambda r: Int64(r.randrange(2 ** r.choice([8, 40, 63]))),
    "objectId": lambda r: ObjectId(r.randbytes(12)),
    "string": lambda r: r.choice([*TEXTS[1:], r.randbytes(3).hex()]),
    "subtype": lambda r: Binary(r.randbytes(3), 128),
    "timestamp": lambda r: Timestamp(r.randrange(1, 2**32), 1),
    "uuid": lambda r: Binary(r.randbytes(16), 4),
}
SCALARS = KEYS | {
    "bool": lambda r: r.random() < 0.5,
    "code": lambda r: Code(r.choice(["f()", "g()"])),
    "empty": lambda r: {},
    "int or decimal": lambda r: KEYS[r.choice(["int", "decimal"])](r),
    "int or double": lambda r: KEYS[r.choice(["int", "double"])](r),
    "int or long": lambda r: KEYS[r.choice(["int", "long"])](r),
    "minKey": lambda r: MinKey(),
    "not finite": lambda r: r.choice([float("nan"), float("inf"), -0.0, 1.5]),
    "regex": lambda r: Regex(r.choice(["^a", "b"]), "i"),
    "text": lambda r: r.choice(TEXTS),
}


def schema(r: random.Random, depth: int) -> Any:
    """Return the name of a scalar, a list with the schema of its items, or a dict of schemas."""
    if depth == 0 or r.random() < 0.55:
        return r.choice(sorted(SCALARS))
    if r.random() < 0.5:
        return [schema(r, depth - 1)]
    return {name: schema(r, depth - 1) for name in r.sample(NAMES, r.randint(1, 3))}


def value(r: random.Random, kind: Any) -> Any:
    if r.random() < 0.15:
        return None
    if type(kind) is list:
        return [value(r, kind[0]) for _ in range(r.randrange(4))]
    if type(kind) is dict:
        names = [name for name in r.sample(sorted(kind), len(kind)) if r.random() < 0.8]
        return {name: value(r, kind[name]) for name in names}
    return SCALARS[kind](r)


def collection(r: random.Random) -> list[dict[str, Any]]:
    fields = {name: schema(r, 3) for name in r.sample(NAMES, 5)}
    first, second = (KEYS[name] for name in r.sample(sorted(KEYS), 2))
    is_compound = r.random() < 0.25
    keys = [{"k": first(r), "l": second(r)} if is_compound else first(r) for _ in range(6)]
    # Beside a null, pandas rounds a long, which then matches no key.
    keys += [None] * (r.random() < 0.1 and KEYS["long"] not in (first, second))
    unique = {order.key(key): key for key in keys}.values()
    return [{"_id": key, **(value(r, fields) or {})} for key in unique]


def without_nulls(item: Any) -> Any:
    """Return what every library keeps: pandas has only doubles for numbers beside a null."""
    if type(item) is dict:
        fields = {name: without_nulls(one) for name, one in item.items()}
        return {name: one for name, one in fields.items() if one not in (None, {})}
    if type(item) is list:
        return list(map(without_nulls, item))
    item = comparable(item, nan=None)
    return float(item) if isinstance(item, int | Decimal) else item


@pytest.mark.parametrize("library", sorted(REWRITERS))
@pytest.mark.parametrize("seed", range(size(10, 150)))
def test_a_rewritten_export(server, things, tmp_path, library, seed) -> None:
    r = random.Random(seed)
    store(things, collection(r))
    before = stored(things)
    data = rewritten(export(before, format="parquet"), library, tmp_path)
    for mode in ("merge", "upsert"):
        assert merge(things, data, "parquet", mode=mode).unchanged == len(before)
    assert same_bson(stored(things), before)

    edited = copy.deepcopy(before)
    edit(r, edited)
    try:
        merge(things, rewritten(export(edited, format="parquet"), library, tmp_path), "parquet")
    except TransferError as error:
        if library != "pandas" or "may have lost digits" not in str(error):
            raise
        edited = before
    after = stored(things)
    assert without_nulls(after) == without_nulls(edited)
    for old, wanted, new in zip(before, edited, after, strict=True):
        kept = [name for name in old if order.identical(old[name], wanted[name])]
        assert all(order.identical(old[name], new[name]) for name in kept)

    store(things, before)
    (path := tmp_path / "things.parquet").write_bytes(data)
    assert psdb(server, "import", str(path), "--drop").returncode == 0
    for old, new in zip(before, stored(things), strict=True):
        assert without_nulls(new) == without_nulls({**old, "_id": old["_id"] or new["_id"]})


@pytest.mark.parametrize("library", [None, *sorted(REWRITERS)])
@pytest.mark.parametrize("seed", range(size(4, 100)))
def test_blank_keys(things, tmp_path, monkeypatch, library, seed) -> None:
    def table_of(rows: list[dict[str, Any]]) -> bytes:
        data = export(rows, format="parquet")
        return rewritten(data, library, tmp_path) if library else data

    monkeypatch.setattr(spool, "_BLOCK_ITEMS", 7)
    check_blank_keys(things, seed, "parquet", table_of)


def edit(r: random.Random, documents: list[dict[str, Any]]) -> None:
    """Give a field the value that it has in another document, or reverse its array."""
    target, source = r.choice(documents), r.choice(documents)
    for name in r.sample(sorted(source), 1):
        if name != "_id":
            same = source is target and type(source[name]) is list
            target[name] = source[name][::-1] if same else source[name]
