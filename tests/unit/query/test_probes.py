"""A probe rejects no value that equals its operand."""

import random

from bson.binary import Binary
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.documents import order
from psdb_base.documents.repeated_names import RepeatedName
from psdb_base.documents.values import UNDEFINED, Symbol
from psdb_query.context import CompileContext
from psdb_query.filters.probes import probed
from psdb_store.indexes.collations import compile_collation

ALIKE = [
    [1, 1.0, Int64(1), Decimal128("1.00"), True],
    [float("nan"), Decimal128("NaN")],
    [0, -0.0, DatetimeMS(0), None, UNDEFINED, False],
    [0.1, Decimal128("0.1")],
    ["a", "A", Symbol("a"), b"a", Binary(b"a", 0), Binary(b"a", 5)],
]


def pair(rng, depth):
    """Return two containers of the same structure, whose leaves are often equal."""
    if not depth:
        return rng.choices(rng.choice(ALIKE), k=2)
    inner = [pair(rng, rng.randrange(depth)) for _ in range(rng.randrange(3))]
    sides = [[one[side] for one in inner] for side in (0, 1)]
    names = ["a", rng.choice(["b", RepeatedName("a")])]
    return sides if rng.random() < 0.5 else [dict(zip(names, one, strict=False)) for one in sides]


def test_a_probe_decides_as_the_keys_do():
    rng = random.Random(1)
    for collation in (None, compile_collation({"locale": "en", "strength": 2})):
        for _ in range(3000):
            operand, value = pair(rng, 3)
            passes = probed(lambda _: True, [operand], CompileContext(collation=collation))
            is_equal = order.key(operand, collation) == order.key(value, collation)
            assert passes(value) == is_equal, (operand, value)


def test_many_small_operands_are_compared_by_their_keys():
    def is_probed(count, fields):
        operands = [dict.fromkeys("abcdefgh"[:fields], n) for n in range(count)]
        return probed(bool, operands, CompileContext()) is not bool

    assert [is_probed(3, 2), is_probed(9, 2), is_probed(9, 8)] == [True, False, True]
