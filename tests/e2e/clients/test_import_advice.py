"""Each flag that a message of `psdb import` suggests is run as it was printed."""

from __future__ import annotations

import ast
import io
import re
import shlex
from collections.abc import Iterator
from datetime import datetime
from typing import Any, NamedTuple

import pytest
from bson import Decimal128
from pymongo import MongoClient
from xlsxwriter import Workbook

from support.export_kit import psdb
from support.servers import Server
from support.sources import ROOT

JAN_30, FEB_1 = datetime(2025, 1, 30), datetime(2025, 2, 1)


class Case(NamedTuple):
    """An input, the end of its message, and the documents that the advice gives.

    `advice` is printed as it stands. `value` completes a flag whose value only the user knows.
    """

    data: str | bytes
    before: str
    advice: str
    documents: list[dict[str, Any]]
    flags: str = ""
    value: str = ""
    stored: Any = ()
    name: str = "t.csv"


def workbook(*sheets: list[list[Any]], is_hidden: bool = False) -> bytes:
    with Workbook(out := io.BytesIO(), {"in_memory": True}) as book:
        if is_hidden:
            book.add_worksheet("empty")
        for rows in sheets:
            sheet = book.add_worksheet()
            for number, row in enumerate(rows):
                sheet.write_row(number, 0, row)
            if is_hidden:
                sheet.hide()
    return out.getvalue()


def column(*values: Any) -> list[dict[str, Any]]:
    return [{"a": value} for value in values]


ONE, AB = [{"_id": 1, "a": 1}], [{"a": 1, "b": 2}]
MERGE = "--mode merge"
CASES = [
    # Formats
    Case("{a: 1}", "trailing commas, add ", "--legacy", column(1), name="t.json"),
    Case("a\n1\n", "correct it, or give ", "--type csv --headerline", column(1), name="t.json"),
    Case("a\n1\n", "give --type json, or ", "--type csv --headerline", column(1), name="t"),
    Case("a\né\n".encode("cp1252"), "for example ", "--encoding cp1252", column("é")),
    Case(
        b"\xff\xfea\n1\n\xe9",
        "give its encoding with ",
        "--encoding",
        [{"ÿþa": "1"}, {"ÿþa": "é"}],
        "",
        "cp1252",
    ),
    Case(
        "a;b,c\nx;y,z\n", "choose one with ", "--delimiter", [{"a": "x", "b,c": "y,z"}], "", "';'"
    ),
    Case(
        'a\n"x":y\n',
        "or check ",
        "--delimiter",
        [{"p": "x", "q": "y"}],
        "-f p,q --skipLines 1",
        ":",
    ),
    Case(
        workbook([["a", "b"], [1, 2]], [["c", "d"], [3, 4]]),
        "choose one with ",
        "--sheet",
        AB,
        "",
        "Sheet1",
    ),
    Case(
        workbook([["a", "b"], [1, 2]], is_hidden=True),
        "name one with ",
        "--sheet",
        AB,
        "",
        "Sheet2",
    ),
    Case(
        workbook([["a", "b"], [1, "=1+1"]]),
        "in a spreadsheet, or add ",
        "--parseGrace skipField",
        column(1),
    ),
    # Headers
    Case("My title\na\n1\n", "if it is a title, add ", "--skipLines 1", column(1)),
    Case(
        "t\na,b\nx,y\n",
        "title row(s) skipped; ",
        "--skipLines 0",
        [{"p": "t"}, {"p": "a", "q": "b"}, {"p": "x", "q": "y"}],
        "",
        "-f p,q",
    ),
    Case(
        "x,y\na,b,c\n1,2,3\n",
        "locate the header with ",
        "--skipLines",
        [{"a": 1, "b": 2, "c": 3}],
        "",
        "1",
    ),
    Case("x\ny\n", "if there is none, give ", "--fields", column("x", "y"), "", "a"),
    Case("1\n2\n", "name the columns with ", "--fields", column(1, 2), "", "a"),
    Case("1\n2\n", "or add ", "--headerline", [{"1": 2}]),
    Case(
        "1,b\n2,3\n",
        "if the table has no header, give ",
        "--fields",
        [{"a": 1, "b": "b"}, {"a": 2, "b": "3"}],
        "",
        "a,b",
    ),
    Case("1,2\n", "name it, or give ", "--fields", AB, "-f a", "a,b"),
    Case("a,a\n1,2\n", "name all columns with ", "--skipLines 1 --fields", AB, "", "a,b"),
    Case("a  b\n1\n", "keep its spaces, add ", "--literalNames", [{"a  b": 1}], "--headerline"),
    Case("a.b\n1\n", "(", "--literalNames", [{"a.b": 1}]),
    Case("a,a.b\n1,2\n", "rename one of them, or add ", "--literalNames", [{"a": 1, "a.b": 2}]),
    Case("a,a[0]\n1,2\n", "clear one of them, or add ", "--literalNames", [{"a": 1, "a[0]": 2}]),
    Case(
        "a,n\nx,5\ny,7\nTotal,12\n",
        "delete it, or add ",
        "--totals skip",
        [{"a": "x", "n": 5}, {"a": "y", "n": 7}],
    ),
    Case(
        "a,n\nx,5\ny,7\n,12\n",
        "or ",
        "--totals keep",
        [{"a": "x", "n": 5}, {"a": "y", "n": 7}, {"a": "", "n": 12}],
    ),
    # Types
    Case("a\n1/2/2025\n", "month first; add ", "--dateOrder dmy", column(FEB_1)),
    Case(
        "a\n30/1/2025\n1/30/2025\n",
        "correct it, or add ",
        "--columnType a=string",
        column("30/1/2025", "1/30/2025"),
    ),
    Case(
        "a\n30.01.25\n",
        "has no century; for dates, add ",
        "--columnType 'a=date(2.1.06)'",
        column(JAN_30),
    ),
    Case("a\n2/1/25 0:00\n", "or add ", "--columnType 'a=date(1/2/06 15:04)'", column(FEB_1)),
    Case("a\n30-Jan-25\n", "for dates, add ", "--columnType 'a=date(2-Jan-06)'", column(JAN_30)),
    Case(
        workbook([["a"], ["30/01/2025"], ["01/02/2025"]]),
        "stays text; to convert it, add ",
        "--columnType a=date",
        column(JAN_30, FEB_1),
    ),
    Case(
        workbook([["a"], ["01/02/2025"]]),
        "add ",
        "--columnType a=date --dateOrder dmy",
        column(FEB_1),
    ),
    Case(workbook([["a"], ["1.5"]]), "for numbers, add ", "--columnType a=double", column(1.5)),
    Case("-a\ntrue\n", "add ", "--columnType=-a=boolean", [{"-a": True}]),
    Case('a\n"[1]"\n', "add ", "--columnType a=json", column([1])),
    Case('a,b\n"1,5",x\n', "give its decimal separator: ", "--decimal ,", [{"a": 1.5, "b": "x"}]),
    Case("a;b\n1.234;x\n", "give the decimal separator: ", "--decimal ,", [{"a": 1234, "b": "x"}]),
    Case("a\n1.10\n1.2\n", "for codes, add ", "--columnType a=string", column("1.10", "1.2")),
    Case(
        "a\n0.1234567890123456789012\n",
        "to keep 34 digits, add ",
        "--columnType a=decimal",
        column(Decimal128("0.1234567890123456789012")),
    ),
    Case(
        "a\n1\n2\nx\n",
        "convert each cell separately: add ",
        "--columnType a=auto",
        column(1, 2, "x"),
    ),
    Case("a\n'-2+3\n", "if --escapeFormulas wrote it, add ", "--unescapeFormulas", column("-2+3")),
    Case("a,b\n1,\n", "add ", "--ignoreBlanks", column(1), "--columnType b=boolean"),
    Case(
        "a\nx\n1\n",
        "correct it, or choose a ",
        "--parseGrace",
        column(1),
        "--columnType a=int32",
        "skipRow",
    ),
    Case(
        "a\nx\n",
        "correct it, or add ",
        "--columnType a=string",
        column(1, "x"),
        "--headerline",
        stored=ONE,
    ),
    Case(
        "a\n20\n1.5\n",
        "for numbers, add ",
        "--columnType a=number",
        column(20, 1.5),
        "--drop",
        stored=column("$20"),
    ),
    Case(
        "a\n20\n",
        "for strings, add ",
        "--columnType a=string",
        column("20"),
        "--drop",
        stored=column("$20"),
    ),
    Case(
        "a\n1/2/2025\n",
        "for dates, add ",
        "--columnType a=date --dateOrder dmy",
        column(FEB_1),
        "--drop",
        stored=column("x"),
    ),
    # Writing
    Case("a\n", "check its source, or add ", "--allowEmpty", [], "--drop", stored=ONE),
    Case(
        "_id,a\n1,2\n",
        "to replace existing documents, add ",
        "--mode upsert",
        column(2),
        stored=ONE,
    ),
    Case("a,b\n1,2\n", "identify a document with ", "--upsertFields", AB, MERGE, "a", ONE),
    Case("a\n2\n", "or add the rows with ", "--mode insert", column(1, 2), MERGE, stored=ONE),
    Case(
        "_id,a\n1,#REF!\n",
        "correct it, or add ",
        "--parseGrace skipField",
        column(1),
        MERGE,
        stored=ONE,
    ),
    Case(
        "_id,a\n1,x\n", "choose a type with ", "--columnType", column("x"), MERGE, "a=string", ONE
    ),
    Case("_id,a\n1,x\n", "or a ", "--parseGrace", column("x"), MERGE, "autoCast", ONE),
    Case(
        "_id,a\n1,7\n",
        "edit an .xlsx export, or add ",
        "--columnType a=string",
        column("7"),
        MERGE,
        stored=[{"_id": 1, "a": "07"}],
    ),
    Case(
        "_id,a\nNA,2\n",
        "correct it, or add ",
        "--columnType _id=auto",
        column(1, 2),
        MERGE,
        stored=ONE,
    ),
]
OTHER_TESTS = (
    "--omitColumn",  # tests/dataframes/test_parquet_input.py
    "with --columnsHaveTypes",  # names the flag that was given
    "import with --mode",  # after a failure of the write concern; CASES has the same flag
    "--overwrite",  # test_table_round_trip.py
    "add --parseGrace autoCast",  # tests/dataframes/test_parquet_merge.py
)


@pytest.fixture
def things(server: Server) -> Iterator[Any]:
    with MongoClient(server.uri) as client:
        yield client.tools.things
        client.drop_database("tools")


@pytest.mark.sweep
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.advice)
def test_the_advice_works(server, things, tmp_path, case: Case) -> None:
    path = tmp_path / case.name
    path.write_bytes(case.data.encode() if isinstance(case.data, str) else case.data)

    def attempt(flags: str) -> Any:
        things.delete_many({})
        for document in case.stored:
            things.insert_one(dict(document))
        return psdb(server, "import", str(path), "-c", "things", *shlex.split(flags))

    assert case.before + case.advice in attempt(case.flags).stderr
    done = attempt(f"{case.flags} {case.advice} {case.value}")
    assert (done.returncode, list(things.find({}, {"_id": 0}))) == (0, case.documents), done.stderr


def test_each_advice_has_a_case() -> None:
    """Advice is a flag after a verb or a preposition. An error in the flags asks to omit one."""
    pattern = re.compile(r"(?:\w+,? )?(?:add|give|with|choose a|example|separator:) --\w+")
    covered = [case.before + case.advice for case in CASES]
    package, missing = ROOT / "psdb/transfer", []
    for path in package.glob("[citpew]*/*.py"):
        if path.parent.name != "exporting" and "writer" not in path.name:
            for node in ast.walk(ast.parse(path.read_text())):
                text = node.value if isinstance(node, ast.Constant) else ""
                for advice in pattern.findall(text) if type(text) is str else ():
                    is_elsewhere = any(advice.endswith(other) for other in OTHER_TESTS)
                    if not (is_elsewhere or any(advice in one for one in covered)):
                        missing.append(advice)
    assert missing == []
