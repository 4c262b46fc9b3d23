"""Compressed time-series buckets, with columns that MongoDB 8.3 wrote for 40 measurements."""

from __future__ import annotations

import random
from contextlib import suppress

import pytest
from bson import Binary, Code, ObjectId, Timestamp

from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import MongoError
from psdb_shardsvr.reads.buckets import unpacked

COLUMNS = {
    "t": (
        "090000a8da769b010000870afa00f07c00f07c0a7dd0f77c00007dfaf9d00700d0f7f90a7dcf077d0000000a"
        "00cf07facf0700fa7cd00700d00700faf9d00700cf077d0b00007d7c3e000000"
    ),
    "n": ("10000000000083448152a223642364343628522a6322140706c1c0201018062e0000000000000000"),
    "double": (
        "01000000000000000000b3448152a223642364343628522a6322140706c1c0201018062e0000000000000000"
    ),
    "id": (
        "07006f00000001020304050000008f4d19e000740558002e0f8e2202200000def57f01000000007e321c4204"
        "4000008e120e22022000008e32fc61044000005e486aa306600000ee156e4102200000ae3c4e40022000005e"
        "23401f000000001e2f9c4204400000ee359c41044000005e238e1f02200000ae1c6e40022000001e0f6e4202"
        "2000002e0f8e22022000008f1e2f9c4204400000ce4bfc42044000002eea7f1e00000000fe1fee3f02200000"
        "7e12ee41022000000e45eaa3066000007e32fc6104400000de158e21022000002e2f9c42044000003ef9ff00"
        "00000000fe1f0e2002200000ae3c4e4002200000de553c81044000008e32dc81044000003ef9df2000000000"
        "de359c4104400000852e2f9c42044000003e190e21022000000e20ee3f02200000bee6ff1e000000001e6f5c"
        "4204400000ee554e210220000000"
    ),
    "stamp": (
        "110001000000e80300008f5840004001800200beffffff1f000000deffffff1f000000eeffffff1f000000ee"
        "ffffff1f0000003e000000200000006e000000000000008effffff1f0000003effffff1f0000009c00000600"
        "2000008effffff1f000000feffffff1f000000ad000000240000002e00000020000000beffffff1f0000000e"
        "000000000000008edeffffff1f000000ceffffff3f0000007e000000000000001effffff3f0000006effffff"
        "3f0000009effffff1f0000000e000000000000008effffff1f0000001effffff3f0000004effffff3f000000"
        "9effffff1f0000005d000000280000002effffff1f0000005effffff1f0000004c0000090060000000"
    ),
    "code": (
        "0d00050000006628302900870a40ff0120ff030009e07f0002f81f000a20ff034000f03f0a00000220ff0320"
        "0a00ff0120000200fa3f00f21f000400fa3f00020000f23f0c0000000200200000"
    ),
    "rare": ("f10c000000106e00000000000082c2ffffffffffffff07ffffffffffff9dfdffffffffffffff0000"),
}


def unpack(columns):
    data = {name: Binary(column, 7) for name, column in columns.items()}
    bucket = encode({"control": {"version": 2}, "data": data})
    return [decode(row) for row in unpacked(bucket, {"timeField": "t"})]


def test_a_compressed_bucket_is_unpacked():
    rows = unpack({name: bytes.fromhex(column) for name, column in COLUMNS.items()})
    for row in rows:
        assert 0 <= int(row.pop("t")) // 1000 - 1_767_225_600 - row["n"] <= 3
    assert sorted(rows, key=lambda row: row["n"]) == [
        {
            "n": n,
            "double": n / 100,
            "id": ObjectId(f"{0x6F000000 + n // 3 * 70_001:08x}0102030405{n * 997:06x}"),
            "stamp": Timestamp(1000 + n // 5, 1 + n % 5),
            "code": Code(f"f({n % 3})"),
            **({"rare": {"n": n}} if n in (0, 39) else {}),
        }
        for n in range(40)
    ]


def test_a_truncated_column_is_rejected():
    with pytest.raises(MongoError, match="Invalid BSON Column"):
        unpack({"t": bytes.fromhex(COLUMNS["t"])[:-3]})


def test_a_damaged_column_raises_no_internal_error():
    rng = random.Random(1)
    for _ in range(150):
        column = bytearray.fromhex(rng.choice(list(COLUMNS.values())))
        column[rng.randrange(len(column))] = rng.randrange(256)
        with suppress(MongoError):
            assert isinstance(unpack({"t": bytes(column)}), list)
