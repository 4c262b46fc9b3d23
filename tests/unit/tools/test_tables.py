"""Tables as people save them: the values of the clean file, or an error that names the line."""

from __future__ import annotations

import argparse
import io
from typing import Any

import pytest

from psdb.cli.tool_options import add_tools
from psdb.tools.importing import _documents
from psdb.tools.text_files import open_text

CLEAN = "name,price,code\nlamp,1.5,007\nbed,200,12\n"
DOCUMENTS = [
    {"name": "lamp", "price": 1.5, "code": "007"},
    {"name": "bed", "price": 200, "code": 12},
]


def read(data: bytes | str, *flags: str) -> list[dict[str, Any]]:
    parser = argparse.ArgumentParser()
    add_tools(parser.add_subparsers())
    options = parser.parse_args(["import", "-c", "c", "--type", "csv", "--headerline", *flags])
    raw = data.encode() if isinstance(data, str) else data
    file = io.BufferedReader(io.BytesIO(raw))  # type: ignore[arg-type]
    return list(_documents(open_text(file, options.encoding), options))


SAME = {
    "clean": CLEAN,
    "Windows' line ends": CLEAN.replace("\n", "\r\n"),
    "old line ends": CLEAN.replace("\n", "\r"),
    "no last line end": CLEAN.rstrip(),
    "a byte-order mark": CLEAN.encode("utf-8-sig"),
    "UTF-16 with a mark": CLEAN.encode("utf-16"),
    "UTF-16 without one": CLEAN.encode("utf-16-le"),
    "UTF-16, the other way round": CLEAN.encode("utf-16-be"),
    "semicolons": CLEAN.replace("1.5", "1,5")
    .replace("name,price,code", "name;price;code")
    .replace("lamp,1,5,007", "lamp;1,5;007")
    .replace("bed,200,12", "bed;200;12"),
    "tabs": CLEAN.replace(",", "\t"),
    "a spreadsheet's directive": "sep=;\r\n" + CLEAN.replace(",", ";"),
    "blank lines": CLEAN.replace("\n", "\n\n"),
    "rows of separators": CLEAN + ",,\n , ,\n",
    "a title": "Prices of 2026\n\n" + CLEAN,
    "a padded title": "Prices of 2026,,\n,,\n" + CLEAN,
    "spaces around names": CLEAN.replace("name,price,code", " name , price,code "),
    "spaces behind separators": CLEAN.replace(",", ", "),
    "all quoted": '"name","price","code"\n"lamp","1.5","007"\n"bed","200","12"\n',
    "columns without anything": "".join(f"{line},,\n" for line in CLEAN.splitlines()),
    "a fraction without a zero": CLEAN.replace("1.5", "1.50"),
}


@pytest.mark.parametrize("name", SAME)
def test_the_same_documents(name: str) -> None:
    assert read(SAME[name]) == DOCUMENTS


REFUSED = {
    "a quote that never closes": ('a,b\n1,2\n3,"x\n4,5\n', r"line 3: a quote .* never closes"),
    "a name twice": ("a,b,a\n1,2,3\n", r"line 1: columns 1 and 3 have the same name, 'a'"),
    "a value without a name": ("a,b\n1,2\n1,2,3\n", r"line 3: column 3 has the value '3'"),
    "thousands or a fraction": ("a;b\n1.234;x\n", r"line 2: a: '1.234' may be .* --decimal"),
    "a part of a value": ("a,a.b\n1,2\n", r"line 2: 'a' is a value, and 'a.b' a part of it"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_what_cannot_be_read_for_sure(name: str) -> None:
    text, message = REFUSED[name]
    with pytest.raises(ValueError, match=message):
        read(text)


def test_what_the_user_says_counts() -> None:
    assert read("a;b\n1.234;0,5\n", "--decimal", ",") == [{"a": 1234, "b": 0.5}]
    assert read("a;b\n1.234;0,5\n", "--decimal", ".") == [{"a": 1.234, "b": "0,5"}]
    assert read("a|b;c\n1|2\n", "--delimiter", "|") == [{"a": 1, "b;c": 2}]
    assert read("a\ncaf\xe9\n".encode("cp1252"), "--encoding", "cp1252") == [{"a": "café"}]
    with pytest.raises(UnicodeDecodeError):
        read("a\ncaf\xe9\n".encode("cp1252"))


def test_numbers_where_the_form_is_certain() -> None:
    cells = ".5,-3,+4,1e3,0.10,00,1_000,0x10,nan,inf,1.,9223372036854775808,1.2.3,-0"
    names = ",".join(f"c{n}" for n in range(cells.count(",") + 1))
    assert list(read(f"{names}\n{cells}\n")[0].values()) == [
        0.5,
        -3,
        4,
        1000.0,
        0.1,
        "00",
        "1_000",
        "0x10",
        "nan",
        "inf",
        1.0,
        "9223372036854775808",
        "1.2.3",
        0,
    ]


@pytest.mark.parametrize("row", ['x,"1,200",a', "x,n/a,a", "x,(3.5),a", "Total,7,", "```"])
def test_what_looks_meant_otherwise_is_told(row, capsys):
    clean = "name,price,code\nlamp,1.5,a\n"
    read(clean)
    assert not capsys.readouterr().err
    assert len(read(f"{clean}{row}\n{row}\n")) == 3
    (warning,) = capsys.readouterr().err.splitlines()
    assert "line 3" in warning


@pytest.mark.parametrize(
    ("grace", "rest"),
    [("autoCast", [{"n": 2**31, "x": 1.0}]), ("skipField", [{"x": 1.0}]), ("skipRow", [])],
)
def test_a_cell_that_is_not_of_its_type(grace, rest):
    table = f"n.int32();x.double()\n007;1.200,5\n{2**31};1\n"
    found = read(table, "--columnsHaveTypes", "--parseGrace", grace)
    assert found == [{"n": 7, "x": 1200.5}, *rest]
    with pytest.raises(ValueError, match="line 3: n: '2147483648' is no int32"):
        read(table, "--columnsHaveTypes")
