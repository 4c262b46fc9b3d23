"""Values and documents.

Each field name has a usual type, so that most generated filters match and most expressions
succeed. The pools are small, so that values collide, and hold the edge cases of each type.
"""

from __future__ import annotations

from math import inf, nan

from bson import Binary, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from bson.datetime_ms import DatetimeMS

from parity.generators.grammar import Constant, Repeat, Weighted

DECIMALS = ("0", "1", "2.0", "2.5", "-3.75", "0.1", "7", "100.50", "1E+3", "-0.00")
EXTREME_NUMBERS = (
    *(2**31 - 1, -(2**31), Int64(2**31), Int64(2**53 + 1), Int64(2**63 - 1), Int64(-(2**63))),
    *(-0.0, nan, inf, -inf, 1e18, 2.0**53, 1e-7, 2.0**63),
    *map(Decimal128, ("NaN", "Infinity", "-Infinity", "9007199254740993", "1E-20")),
)
STRINGS = (
    *("", "a", "A", "b", "ab", "aB", "abc", "Abc", "b a", " a ", "a,b,c", "ba", "z", "é", "É"),
    *("e", "10", "9", "2.5", "-7", "a\nb", "a.b", "naïve café", "日本語", "ß", "x😀y", "true"),
)
MILLISECONDS = (
    *(0, -1, 1, 86_399_999, 951_782_400_000, 1_583_650_800_000, 1_604_210_400_000),
    *(1_609_459_199_999, 1_609_459_200_000, 1_709_210_096_789, 1_711_846_800_000),
    *(1_735_516_800_000, 1_706_659_200_000, -86_400_001, -2_208_988_800_000, 2_000_000_000_123),
)
WORDS = (
    *("coffee", "Coffee", "shop", "shops", "shopping", "café", "cafe", "the", "and", "cake"),
    *("baked", "baking", "run", "running", "tea", "green-tea", "it's", "42", "university"),
)
PATTERNS = (
    *("a", "^a", "^ab", "b$", "^A", "a|b", "^$", ".", r"\d+", r"\w\W", "[a-c]+", "(a)(b)?", "é"),
    *(r"^\s", "a.b", "^b", r"\bb", "(?i)ab", "[^a]", "a*", r"(?<x>\w)(,)", r"^a\.b", "(?=a)"),
    *(r"^\p{Xan}+$", r"[\P{Xwd}a]", "(*UCP)^[[:lower:]]", "a(*ACCEPT)z", "a(*COMMIT)b"),
    "(*COMMIT)ab",
)
COLLATIONS = (
    {"locale": "en", "strength": 2},
    {"locale": "en", "strength": 1},
    {"locale": "en"},
    {"locale": "en", "numericOrdering": True},
    {"locale": "fr", "caseFirst": "upper"},
    {"locale": "en", "alternate": "shifted"},
    {"locale": "de", "strength": 1, "caseLevel": True},
    {"locale": "simple"},
)

FIELD_TYPES = {
    "k": "int",
    "i": "int",
    "n": "number",
    "s": "string",
    "d": "date",
    "b": "bool",
    "a": "ints",
    "o": "object",
    "r": "objects",
    "v": "value",
    "w": "value",
}


def document(source):
    """Return a document without `_id`, in which a few fields are missing or null."""
    fields = {}
    for name, kind in FIELD_TYPES.items():
        draw = source.random.random()
        if draw > 0.07:
            fields[name] = None if draw > 0.97 else source.expand(f"~{kind}")
    return fields


def sentence(source):
    return " ".join(source.expand([Repeat(WORDS, 1, 5)]))


RULES = {
    "int": Constant(*range(-1, 9)),
    "count": Constant(1, 2, 3, 5),
    "id": Constant(*range(9)),
    "double": Constant(0.0, 1.0, 2.0, 0.5, 2.5, -1.5, 3.25, 0.1, 7.0, 99.99, -0.75, 1234.5678),
    "long": Constant(*map(Int64, (0, 1, 2, 5, -3, 1000, 10**10))),
    "decimal": Constant(*map(Decimal128, DECIMALS)),
    "number": Weighted(
        (8, "~int"), (6, "~double"), (3, "~long"), (2, "~decimal"), (1, Constant(*EXTREME_NUMBERS))
    ),
    "string": Constant(*STRINGS),
    "date": Constant(*map(DatetimeMS, MILLISECONDS)),
    "bool": Constant(True, False),
    "objectId": Constant(ObjectId("0" * 24), ObjectId("65e07a70" + "ab" * 8), ObjectId("f" * 24)),
    "timestamp": Constant(Timestamp(1, 2), Timestamp(1_700_000_000, 1)),
    "binary": Constant(b"", b"\x05", b"abc", Binary(b"0123456789abcdef", 4), Binary(b"\x01", 128)),
    "pattern": Constant(*PATTERNS),
    "regex": lambda source: Regex(*source.expand(["~pattern", ("", "", "i", "m", "s", "ix")])),
    "scalar": Weighted(
        (10, "~int"),
        (6, "~number"),
        (7, "~string"),
        (3, None),
        (2, "~bool"),
        (2, "~date"),
        (2, ("~objectId", "~timestamp", "~binary", MinKey(), MaxKey())),
    ),
    "ints": [Repeat("~int", 0, 4)],
    "object": {"x": "~int", "y": "~string", "z?": "~value"},
    "objects": [Repeat({"x": "~int", "y?": "~string", "z?": ("~ints", "~scalar")}, 0, 3)],
    "nested": Weighted((6, "~scalar"), (1, "~ints"), (2, {"x?": "~scalar", "y?": "~ints"})),
    "value": Weighted(
        (6, "~scalar"), (3, [Repeat("~nested", 0, 3)]), (2, {"x": "~nested", "y?": "~nested"})
    ),
    "document": document,
    "sentence": sentence,
    "word": Constant(*WORDS),
    "position": [Constant(-3, -1.5, 0, 0.25, 1, 2.125, 4), Constant(-2.25, 0.5, 1.75, 3, 5.5)],
    "point": {"type": "Point", "coordinates": "~position"},
    "collation": COLLATIONS,
    "direction": (1, -1),
    "scalarPath": ("k", "i", "n", "s", "d", "b", "o.x", "o.y"),
    "untypedPath": ("v", "v", "w", "v.x", "v.y", "v.0", "w.x", "o.z", "r.z", "v.0.x", "v.y.0", "q"),
    "arrayPath": ("a", "a", "r", "v", "w", "r.z"),
    "path": Weighted(
        (5, "~scalarPath"), (3, "~untypedPath"), (3, ("a", "o", "r", "r.x", "r.y", "a.0", "r.1.x"))
    ),
    "field": tuple(FIELD_TYPES),
}
