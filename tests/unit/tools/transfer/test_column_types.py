"""Column types: inferred from the whole column, or declared."""

from __future__ import annotations

import math
import re
from datetime import datetime
from typing import Any
from unittest import mock

import pytest
from bson import Decimal128
from bson.datetime_ms import DatetimeMS
from hypothesis import given
from hypothesis import strategies as st

from psdb.transfer.cells import kinds
from psdb.transfer.errors import TransferError
from support.transfer_kit import check, read


def column(cells: list[str], name: str = "x", delimiter: str = ",") -> list[Any]:
    text = f"{name}{delimiter}other\n" + "".join(f'"{cell}"{delimiter}a\n' for cell in cells)
    return [document[name] for document in read(text)]


def test_numbers_whose_form_is_certain() -> None:
    cells = [".5", "-3", "1e3", "0.10", "1.", "-0", "1.5E+03", "\u22122", "3000000000"]
    values = [0.5, -3, 1000.0, 0.1, 1.0, 0, 1500.0, -2, 3_000_000_000]
    assert [column([cell])[0] for cell in cells] == values
    texts = ["+4", "00", "1_000", "0x10", "nan", "inf", "9223372036854775808", "1.2.3", "1e999"]
    assert [column([cell])[0] for cell in texts] == texts


@pytest.mark.parametrize(
    ("name", "cells"),
    [
        ("zip", ["80202"] * 300 + ["02134"]),
        ("phone", ["+4915112345678", "4930123456"]),
        ("airport", ["0E8"]),
        ("airport", ["JFK", "1e3", "12"]),
        ("version", ["1.9", "1.10"]),
        ("appVersion", ["1.10"]),
        ("card", ["1", "12345678901234567890"]),
        ("address", ["192.168.100.200", "10.0.0.1"]),
    ],
)
def test_one_code_keeps_the_whole_column_text(name: str, cells: list[str]) -> None:
    assert column(cells, name) == cells


@pytest.mark.parametrize(
    ("delimiter", "cells", "values"),
    [
        (",", ["+3", "-2"], [3, -2]),
        (",", ["1.10", "2.25", ""], [1.1, 2.25, None]),
        (",", ["3750", "NA"], [3750, None]),
        (",", ["a", "NA", ""], ["a", "NA", ""]),
        (",", ["007", "NA", ""], ["007", "NA", ""]),
        (",", ["1", "+Inf"], [1, math.inf]),
        (",", ["1,500", "1,200.25"], [1500, 1200.25]),
        (",", ["1.234"], [1.234]),
        (",", ["1,2", "3"], ["1,2", "3"]),
        (";", ["1,234"], [1.234]),
        (";", ["1.500", "0,5"], [1500, 0.5]),
        (";", ["1.500", "0.5"], [1.5, 0.5]),
        (";", ["1\xa0200,25", "1\xa0500"], [1200.25, 1500]),
        (";", ["1,5", "2.5"], ["1,5", "2.5"]),
    ],
)
def test_numeric_columns(delimiter: str, cells: list[str], values: list[Any]) -> None:
    assert column(cells, delimiter=delimiter) == values


def test_one_column_settles_the_separator_of_another() -> None:
    assert read("a;b\n1.234;0,5\n") == [{"a": 1234, "b": 0.5}]
    assert read("a\tb\n1.500\t1.200,25\n") == [{"a": 1500, "b": 1200.25}]
    assert read('a,b\n"1,500","1,200.25"\n') == [{"a": 1500, "b": 1200.25}]


@pytest.mark.parametrize(
    ("row", "message"),
    [
        ('x,"1,200",a', "--decimal"),
        ("x,(3.5),a", "--columnType price=auto"),
        ("x,about 3,a", "so the column stays text"),
        ("x,1.10,a", "loses its last zero"),
        ("Total,7,", "the row 'Total' is imported"),
        ("```", "the row '```' is imported"),
    ],
)
def test_a_doubtful_value_gets_one_warning(row: str, message: str) -> None:
    clean = "name,price,code\nlamp,1.5,a\n"
    assert not check(clean).warnings
    imported = check(f"{clean}{row}\n{row}\nbed,2,b\n")
    assert len(imported.documents) == 4
    (warning,) = imported.warnings
    assert warning.startswith("line 3: ")
    assert message in warning


@pytest.mark.parametrize(("cells", "expected"), [
    (["2024-01-31", "NA", "", "NaT"], ["2024-01-31", None, None, None]),
    (["2013-01-01 10:00:00", "2013-01-01T10:00:00Z"], ["2013-01-01T10:00"] * 2),
    (["2013-01-01T10:00:00.25+02:00", "2013-01-01 8:05 UTC"],
     ["2013-01-01T08:00:00.250", "2013-01-01T08:05"]),
    (["01.02.2024", "1.2.2024 17:30"], ["2024-02-01", "2024-02-01T17:30"]),
    (["1/2/2024 12:05 AM", "1/31/2024 1:00:09 pm"], ["2024-01-02T00:05", "2024-01-31T13:00:09"]),
    (["1/2/2024"] * 1500 + ["31/1/2024"], ["2024-02-01"] * 1500 + ["2024-01-31"]),
    (["1/1/2024", "2024/2/1"], ["2024-01-01", "2024-02-01"]),
    (["31 Jan 2024", "1-FEB-2024", "June 3, 2024", "Sept. 4 2024"],
     ["2024-01-31", "2024-02-01", "2024-06-03", "2024-09-04"]),
])  # fmt: skip
def test_a_column_of_dates(cells: list[str], expected: list[str | None]) -> None:
    assert column(cells) == [text and DatetimeMS(datetime.fromisoformat(text)) for text in expected]


@pytest.mark.parametrize(("name", "cells"), [
    ("x", ["1.2.3", "10.11.12"]), ("version", ["1.2.2024"]), ("x", ["2024.01.31"]),
    ("x", ["4711-01-02"]), ("code", ["2024-01-02"]), ("x", ["2024-01", "10-12"]),
    ("x", ["2024-01-31", "soon"]), ("x", ["2024-01-31", "2024-02-30"]), ("x", ["1/31/24"]),
    ("x", ["1/31/2024", "13/13/2024"]), ("x", ["2024-01-31", "5"]),
])  # fmt: skip
def test_what_only_resembles_dates_stays_text(name: str, cells: list[str]) -> None:
    assert column(cells, name) == cells


def test_an_open_order_of_day_and_month_stops_the_import() -> None:
    table = "n,day\n1,1/2/2024\n2,\n"
    with pytest.raises(TransferError, match=r"line 2: '1/2/2024' in column 'day' .* --dateOrder"):
        read(table)
    for order, day in (("dmy", datetime(2024, 2, 1)), ("mdy", datetime(2024, 1, 2))):
        assert [one["day"] for one in read(table, date_order=order)] == [DatetimeMS(day), None]
    assert read(table, is_seed=True)[0]["day"] == "1/2/2024"
    with pytest.raises(TransferError, match=r"line 3: '1/31/2024' .* another order"):
        read("n,day\n1,31/1/2024\n2,1/31/2024\n")


@given(st.text("019.-: TZaeJnO\n", max_size=12) | st.from_regex(kinds._COMMON, fullmatch=True))
def test_the_shortcut_for_common_cells_changes_no_kind(cell: str) -> None:
    kind = kinds.classify(cell)
    with mock.patch.object(kinds, "_COMMON", re.compile("(?!)")):
        assert kinds.classify(cell) is kind


def test_basic_types() -> None:
    documents = read("n,day\n1,2024-01-31\nNA,\n,1/2/2024\n", basic_types=True)
    assert [list(one.values()) for one in documents] == [
        [1, "2024-01-31"],
        ["NA", ""],
        ["", "1/2/2024"],
    ]
    assert read('{"a": 12345678901234567891}', "", basic_types=True) == [
        {"a": 1.2345678901234567e19}
    ]


@pytest.mark.parametrize("cell", ["1/31/24", "2024-02-30", "45322", "2024-01-31 10:00:00.0001"])
def test_a_doubtful_date_gets_a_warning(cell: str) -> None:
    (warning,) = check(f"n,day\n1,{cell}\n").warnings
    assert warning.startswith(f"line 2: '{cell}' in column 'day' ")


@pytest.mark.parametrize(
    ("grace", "rest"),
    [("autoCast", [{"n": 2**31, "x": 1.0}]), ("skipField", [{"x": 1.0}]), ("skipRow", [])],
)
def test_a_cell_that_is_not_of_its_type(grace: str, rest: list[dict[str, Any]]) -> None:
    table = f"n.int32();x.double()\n007;1.200,5\n{2**31};1\n"
    imported = check(table, columns_have_types=True, parse_grace=grace)
    assert imported.documents == [{"n": 7, "x": 1200.5}, *rest]
    assert imported.warnings[0].endswith(f"{grace} applied to 1 value(s)")
    with pytest.raises(TransferError, match="line 3: '2147483648' in column 'n' is not a valid"):
        read(table, columns_have_types=True)


def test_types_declared_by_column_name() -> None:
    table = "zip,day,iso,price,n\n80202,31.01.2024,2024-01-31,1.10,1\n1,01.02.2024,2024-02-01,2,x\n"
    types = {"zip": "string", "day": "date(02.01.2006)", "iso": "date", "price": "decimal"}
    first, second = read(table, column_types=types | {"*": "auto"})
    day = DatetimeMS(datetime(2024, 1, 31))
    assert first == {"zip": "80202", "day": day, "iso": day, "price": Decimal128("1.10"), "n": 1}
    assert second["n"] == "x"
    with pytest.raises(TransferError, match="'city', which is not a column"):
        read(table, column_types={"city": "string"})
    with pytest.raises(TransferError, match="unknown column type 'text'"):
        read(table, column_types={"zip": "text"})


def test_a_hash_that_looks_like_an_exponent_keeps_its_column_text() -> None:
    assert read("commit\n8812e45\n4410973\n") == [{"commit": "8812e45"}, {"commit": "4410973"}]
    assert read("size\n1e5\n20\n") == [{"size": 1e5}, {"size": 20}]


@pytest.mark.parametrize("cells", ["2025.09\n2025.10\n2025.11", "11.2019\n10.2020"])
def test_a_period_that_loses_its_zero_gets_a_warning(cells: str) -> None:
    (warning,) = check(f"period\n{cells}\n").warnings
    assert "in column 'period' loses its last zero" in warning
    assert not check("price\n2025.10\n19.99\n").warnings


def test_nan_is_null_among_dates_and_a_double_among_numbers() -> None:
    first, second = read("day,n\n2024-01-31,1.5\nNaN,NaN\n")
    assert (type(first["day"]), second["day"]) == (DatetimeMS, None)
    assert math.isnan(second["n"])


@pytest.mark.parametrize("name", ["firmware", "deviceFirmware", "FW", "bios", "build", "os_patch"])
def test_a_version_that_looks_like_a_date_stays_text(name: str) -> None:
    assert read(f"n,{name}\n1,1.2.2024\n") == [{"n": 1, name: "1.2.2024"}]
    assert type(read(f"n,{name} date\n1,1.2.2024\n")[0][f"{name} date"]) is DatetimeMS


def test_an_ambiguous_number_of_type_auto_is_reported_with_its_line() -> None:
    with pytest.raises(TransferError, match=r"^line 3: the point in .1\.234. .*--decimal"):
        read("a;b\n1;x\n1.234;y\n", column_types={"a": "auto"})
