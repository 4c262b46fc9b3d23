"""Type checking of command arguments: the accepted values of each field, and the error codes.

The cases are in `arguments.txt`. Each value is inserted into an otherwise valid command.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
from bson import Decimal128, Int64, MinKey, json_util

from integration.behaviour import in_process

Doc = dict[str, Any]

MISSING: Final = object()
VALUES: Final[dict[str, Any]] = {
    "0": 0, "1": 1, "-1": -1, "1L": Int64(1), "1.5": 1.5, "NaN": math.nan,
    "D1.5": Decimal128("1.5"), "true": True, "false": False, "''": "", "'a'": "a",
    "{}": {}, "{a:1}": {"a": 1}, "[]": [], "[1]": [1], "null": None, "missing": MISSING,
    "min": MinKey(),
}  # fmt: skip


class Section:
    """A command, its setup, and the rows for its fields."""

    def __init__(self, text: str) -> None:
        head, *lines = text.strip().splitlines()
        self.database, _, command = head.partition(" ")
        self.command: Doc = json_util.loads(command)
        self.setup = [json_util.loads(line[2:]) for line in lines if line.startswith("+ ")]
        self.rows = [line for line in lines if not line.startswith("+ ")]

    def cases(self) -> Iterator[tuple[str, str, int]]:
        """Yield the field, value and code of each case."""
        for row in self.rows:
            path, most, *others = row.split(" | ")
            codes = dict.fromkeys(VALUES, int(most))
            for other in others:
                code, _, names = other.partition(": ")
                codes |= dict.fromkeys(names.split(), int(code))
            for name, code_of_value in codes.items():
                yield path, name, code_of_value


TEXT: Final = Path(__file__).with_name("arguments.txt").read_text("utf-8")
SECTIONS: Final = [Section(text) for text in TEXT.split("\n== ")[1:]]


def put(where: Any, path: str, value: Any) -> Any:
    """Return a command with another value at a path."""
    name, _, rest = path.partition(".")
    if type(where) is list:
        return [put(where[0], rest, value) if rest else value, *where[1:]]
    out = dict(where)
    if rest:
        out[name] = put(out.get(name, {}), rest, value)
    elif value is MISSING:
        out.pop(name, None)
    else:
        out[name] = value
    return out


def reply_code(reply: Doc) -> int:
    if not reply["ok"]:
        return int(reply["code"])
    errors = reply.get("writeErrors")
    return int(errors[0]["code"]) if errors else 0


@pytest.fixture(scope="module")
def member() -> Iterator[in_process.Client]:
    with in_process.member() as target:
        yield target.client(0)


def ids(section: Section) -> str:
    return " ".join([next(iter(section.command)), section.rows[0].partition(" ")[0]])


@pytest.mark.long
@pytest.mark.parametrize("section", SECTIONS, ids=ids)
def test_argument_types_match_mongodb(member: in_process.Client, section: Section) -> None:
    wrong = []
    ready = False
    for path, name, code in section.cases():
        if not ready:
            steps = [{"dropDatabase": 1}, *section.setup]
            assert all(reply["ok"] for reply in member.ask(("t", step) for step in steps))
        command = put(section.command, path, VALUES[name])
        (reply,) = member.ask([(section.database, command)])
        ready = not reply["ok"]
        if reply_code(reply) != code:
            wrong.append(f"{path} = {name}: {reply_code(reply)} instead of {code}")
    assert not wrong, "\n".join(wrong)
