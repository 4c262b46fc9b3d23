"""Trigonometric operators: doubles, decimals at 34 digits, bounds."""

from __future__ import annotations

import math
from typing import Any

import pytest
from bson.decimal128 import Decimal128
from bson.int64 import Int64

from support.expression_kit import Case, Err, check, table

D = Decimal128
INF = math.inf
NAN = math.nan


def each(name: str, *rows: tuple[Any, Any]) -> list[Case]:
    cases: list[Case] = []
    for value, expected in rows:
        cases.append((name, {"a": value}, {name: "$a"}, expected))
        cases.append((name, {}, {name: [{"$literal": value}]}, expected))
    return cases


def bounds(name: str, shown: str, where: str) -> str:
    return f"cannot apply {name} to {shown}, value must be in {where}"


PI = D("3.141592653589793238462643383279503")
HALF_PI = D("1.570796326794896619231321691639751")

CASES = [
    *each(
        "$sin",
        (0, 0.0),
        (-0.0, -0.0),
        (math.pi / 2, 1.0),
        (Int64(1), 0.8414709848078965),
        (D("0"), D("0")),
        (D("-0"), D("-0")),
        (D("2"), D("0.9092974268256816953960198659117449")),
        (D("1E-50"), D("1.000000000000000000000000000000000E-50")),
        (D("1E+22"), D("-0.8522008497671888017727058937530294")),
        (NAN, NAN),
        (D("NaN"), D("NaN")),
        (INF, Err(50989, bounds("$sin", "inf", "(-inf,inf)"))),
        (-INF, Err(50989, bounds("$sin", "-inf", "(-inf,inf)"))),
        (D("Infinity"), Err(50989)),
    ),
    *each(
        "$cos",
        (0, 1.0),
        (math.pi, -1.0),
        (D("0"), D("1.000000000000000000000000000000000")),
        (D("1"), D("0.5403023058681397174009366074429766")),
        (-INF, Err(50989, bounds("$cos", "-inf", "(-inf,inf)"))),
    ),
    *each(
        "$tan",
        (0, 0.0),
        (1, 1.5574077246549023),
        (D("1"), D("1.557407724654902230506974807458360")),
        (D("-0"), D("-0E-40")),
        (INF, Err(50989)),
    ),
    *each(
        "$asin",
        (1, 1.5707963267948966),
        (0.5, 0.5235987755982989),
        (-0.0, -0.0),
        (D("1"), HALF_PI),
        (D("0.5"), D("0.5235987755982988730771072305465838")),
        (NAN, NAN),
        (2, Err(50989, bounds("$asin", "2", "[-1,1]"))),
        (-1.5, Err(50989, bounds("$asin", "-1.5", "[-1,1]"))),
        (D("1.1"), Err(50989, bounds("$asin", "1.1", "[-1,1]"))),
    ),
    *each(
        "$acos",
        (1, 0.0),
        (-1, math.pi),
        (0, 1.5707963267948966),
        (D("1"), D("0E-6176")),
        (D("-1"), PI),
        (D("0"), HALF_PI),
        (D("0.6"), D("0.9272952180016122324285124629224288")),
        (-INF, Err(50989, bounds("$acos", "-inf", "[-1,1]"))),
    ),
    *each(
        "$atan",
        (1, 0.7853981633974483),
        (INF, 1.5707963267948966),
        (D("1"), D("0.7853981633974483096156608458198757")),
        (D("-Infinity"), D("-1.570796326794896619231321691639751")),
        (D("1E+100"), HALF_PI),
    ),
    *each(
        "$sinh",
        (0, 0.0),
        (1, 1.1752011936438014),
        (1000, INF),
        (-1000, -INF),
        (-INF, -INF),
        (D("1"), D("1.175201193643801456882381850595601")),
        (D("Infinity"), D("Infinity")),
        (D("1E+6000"), D("Infinity")),
    ),
    *each(
        "$cosh",
        (0, 1.0),
        (1, 1.5430806348152437),
        (-1000, INF),
        (D("1"), D("1.543080634815243778477905620757062")),
        (D("-Infinity"), D("Infinity")),
    ),
    *each(
        "$tanh",
        (1, 0.7615941559557649),
        (INF, 1.0),
        (D("1"), D("0.7615941559557648881194582826047936")),
        (D("-Infinity"), D("-1")),
        (D("1000"), D("1")),
    ),
    *each(
        "$asinh",
        (1, 0.881373587019543),
        (INF, INF),
        (D("1"), D("0.8813735870195430252326093249797923")),
        (D("-1"), D("-0.8813735870195430252326093249797923")),
        (D("1E-100"), D("1.000000000000000000000000000000000E-100")),
    ),
    *each(
        "$acosh",
        (1, 0.0),
        (3, 1.762747174039086),
        (INF, INF),
        (D("3"), D("1.762747174039086050465218649959585")),
        (D("Infinity"), D("Infinity")),
        (0, Err(50989, bounds("$acosh", "0", "[1,inf]"))),
        (-INF, Err(50989, bounds("$acosh", "-inf", "[1,inf]"))),
    ),
    *each(
        "$atanh",
        (0.5, 0.5493061443340548),
        (1, INF),
        (-1, -INF),
        (D("0.5"), D("0.5493061443340548456976226184612628")),
        (D("1"), D("Infinity")),
        (2, Err(50989, bounds("$atanh", "2", "[-1,1]"))),
    ),
    *each(
        "$degreesToRadians",
        (180, math.pi),
        (90.0, 1.5707963267948966),
        (D("180"), D("3.141592653589793238462643383279503")),
        (INF, INF),
        (NAN, NAN),
    ),
    *each(
        "$radiansToDegrees",
        (math.pi, 180.0),
        (1, 57.29577951308232),
        (D("1"), D("57.29577951308232087679815481410517")),
        (-INF, -INF),
    ),
]

NAMES = [
    "$acos", "$acosh", "$asin", "$asinh", "$atan", "$atanh", "$cos", "$cosh", "$degreesToRadians",
    "$radiansToDegrees", "$sin", "$sinh", "$tan", "$tanh",
]  # fmt: skip
COMMON: list[Case] = [
    case
    for name in NAMES
    for case in [
        *each(
            name,
            (None, None),
            ("x", Err(28765, f"{name} only supports numeric types, not string")),
            (True, Err(28765, f"{name} only supports numeric types, not bool")),
        ),
        (name, {}, {name: "$missing"}, None),
        (name, {}, {name: [1, 1]}, Err(16020)),
    ]
]

ATAN2: list[Case] = [
    ("$atan2", {"a": y, "b": x}, {"$atan2": ["$a", "$b"]}, expected)
    for y, x, expected in [
        (1, 1, 0.7853981633974483),
        (3, 4.0, 0.6435011087932844),
        (0, -1, math.pi),
        (-0.0, -1, -math.pi),
        (0, 0, 0.0),
        (INF, -INF, 2.356194490192345),
        (D("3"), 4, D("0.6435011087932843868028092287173226")),
        (0, D("-1"), PI),
        (D("-1"), D("0"), D("-1.570796326794896619231321691639751")),
        (D("-0"), D("0"), D("-0E-6176")),
        (D("1"), D("Infinity"), D("0E-6176")),
        (D("Infinity"), D("Infinity"), D("0.7853981633974483096156608458198757")),
        (D("NaN"), 1, D("NaN")),
        (None, 1, None),
        (1, None, None),
        (None, "x", None),
        ("x", 1, Err(51044, "$atan2 only supports numeric types, not string")),
        (1, "x", Err(51045, "$atan2 only supports numeric types, not string")),
        (1, False, Err(51045)),
    ]
]


@pytest.mark.sweep(step=5)
@table(CASES + ATAN2)
def test_case(case: Case) -> None:
    check(case)


@pytest.mark.sweep(step=5)
@table(COMMON)
def test_behavior_common_to_all_operators(case: Case) -> None:
    check(case)


DECIMAL_DIGITS = [
    (name, {}, {name: [D(operand) for operand in operands.split()]}, D(expected))
    for name, operands, expected in [
        ("$sin", "1", "0.8414709848078965066525023216302991"),
        ("$sin", "100.50", "-0.03095996678327134474297531253373934"),
        ("$cos", "-3.75", "-0.8205593573395607225831124022907111"),
        ("$tan", "2.5", "-0.7470222972386602793553526878252744"),
        ("$asin", "0.75", "0.8480620789814810080529443389984181"),
        ("$acos", "0.75", "0.7227342478134156111783773526413333"),
        ("$sinh", "7", "548.3161232732465223737561175760183"),
        ("$sinh", "1E+3", "9.850355570085234969444396761216616E+433"),
        ("$cosh", "2.5", "6.132289479663686116619852312817565"),
        ("$atanh", "0.1", "0.1003353477310755806357265520600389"),
        (
            "$acosh",
            "1.000000000000000000000000000000001",
            "4.472135954999579392818347337462552E-17",
        ),
        ("$exp", "99.99", "2.661369929353353704319345615353290E+43"),
        ("$ln", "99.99", "4.605070180987758009700649409354441"),
        ("$log10", "7", "0.8450980400142568307122162585926363"),
        ("$log10", "1E-20", "-20.00000000000000000000000000000000"),
        ("$log", "2.0 10", "0.3010299956639811952137388947244931"),
        ("$atan2", "6 -3.75", "2.129395642138459055202829908041413"),
        ("$pow", "2.5 2", "6.249999999999999999999999999999999"),
        ("$pow", "-0.206 2", "0.04243599999999999999999999999999999"),
        ("$pow", "0.1 7", "9.999999999999999999999999999999995E-8"),
        ("$pow", "2 2.5", "5.656854249492380195206754896838792"),
        ("$pow", "10 99.99", "9.772372209558106826970760069615613E+99"),
        ("$pow", "-0.791 -Infinity", "Infinity"),
    ]
]
"""Results of MongoDB 8.3, whose last digits are not always the correctly rounded ones."""


@table(DECIMAL_DIGITS)
def test_last_digits_of_decimals(case: Case) -> None:
    check(case)
