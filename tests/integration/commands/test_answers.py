"""Replays short sessions recorded from MongoDB, on a member and on a router with two shards.

Each section of `answers.txt` is a session on an empty database `t`. A row is a command, preceded by
its database if that is not `t`, and the expected reply: an error code, documents, or write counts.
"*" matches any success. Rows that begin with `member:` get a different reply from a router.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, Final

import pytest
from bson import json_util
from bson.codec_options import DatetimeConversion

from integration.behaviour import in_process

OPTIONS: Final = json_util.JSONOptions(
    json_mode=json_util.JSONMode.RELAXED,
    tz_aware=False,
    datetime_conversion=DatetimeConversion.DATETIME_MS,
)
NUMBERS: Final = ("n", "nModified", "note", "numIndexesAfter", "values")
TEXT: Final = Path(__file__).with_name("answers.txt").read_text("utf-8")
SECTIONS: Final = dict(part.strip().split("\n", 1) for part in f"\n{TEXT}".split("\n== ")[1:])
TARGETS: Final[dict[str, Callable[[], AbstractContextManager[in_process.Target]]]] = {
    "member": in_process.member,
    "router": in_process.router,
}


@pytest.fixture(scope="module", params=TARGETS)
def target(request: pytest.FixtureRequest) -> Iterator[tuple[str, in_process.Client]]:
    with TARGETS[request.param]() as server:
        yield request.param, server.client(0)


def kept(reply: dict[str, Any]) -> Any:
    """Return the summary of a reply that the table records."""
    if not reply["ok"]:
        return reply["code"]
    if "writeErrors" in reply:
        return {"writeErrors": [error["code"] for error in reply["writeErrors"]]}
    if "cursor" in reply:
        return reply["cursor"].get("firstBatch", reply["cursor"].get("nextBatch"))
    return {name: reply[name] for name in NUMBERS if name in reply} or 0


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("name", SECTIONS)
def test_session(name: str, target: tuple[str, in_process.Client]) -> None:
    role, client = target
    client.ask([("t", {"dropDatabase": 1}), ("t2", {"dropDatabase": 1})])
    for row in SECTIONS[name].splitlines():
        text, _, expected = row.removeprefix("member: ").rpartition(" => ")
        db, _, command = text.partition("{")
        (reply,) = client.ask([(db.strip() or "t", json_util.loads("{" + command))])
        if row.startswith("member: ") and role == "router":
            continue
        found = kept(reply)
        if expected == '"*"':
            assert not isinstance(found, int) or not found, (row, reply)
        else:
            assert json.loads(json_util.dumps(found, json_options=OPTIONS)) == json.loads(
                expected
            ), (row, reply)
