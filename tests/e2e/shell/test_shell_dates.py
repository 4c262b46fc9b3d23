"""Generated texts give the date that they give in Node, or are invalid in both."""

from __future__ import annotations

import json
import os
import random
import shutil
import subprocess

import pytest

from support.shells import shell

pytestmark = [
    pytest.mark.external,
    pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js"),
]

NUMBERS = (
    "0", "1", "5", "00", "01", "02", "07", "12", "13", "23", "24", "29", "30", "31", "32", "49",
    "50", "59", "60", "99", "100", "123", "530", "0000", "0001", "0130", "0530", "1883", "1969",
    "1970", "2026", "2400", "9999", "10000", "002026", "000000", "275760", "271821", "20260131",
    "1700000000", "0000000000123",
)  # fmt: skip
WORDS = (
    "Jan", "january", "FEB", "Mar", "mayor", "Sept", "dec.", "Mon", "Tuesday", "T", "t", "Z", "z",
    "UT", "UTC", "GMT", "EST", "pdt", "CET", "am", "PM", "p.m.", "at", "th", "of", "Room", "é",
    "年", "[", "_", "(note)", "(a(b)c)", "(",
)  # fmt: skip
SEPARATORS = [*"    --::../,+)", "", "", ", ", "\t", "\n", "\xa0", "\u2028", "\u202f", "\0", "::"]
LAYOUTS = (
    "2026-01-31", "2026-03-08T02:30:00.123", "2026-11-01T01:30+05:30", "+002026-01-31T24:00:00Z",
    "-000001-02-30T10:00:00-0800", "2026-01-31 10:20:30.5 UTC", "1/31/2026, 10:30:00 PM",
    "Sat, 31 Jan 2026 10:20:30 GMT+0100 (CET)", "31-Jan-26", "January 2026", "2026/1/5 1:2 EST",
    "Sat Jan 31 10:20:30 -05:00 2026", "31.01.2026", "1700000000", "+275760-09-13T00:00:00.000Z",
)  # fmt: skip


def _text(rng):
    """Return random pieces, or a usual date in which some characters are replaced by pieces."""

    def piece():
        return rng.choice(rng.choice([NUMBERS, NUMBERS, WORDS, SEPARATORS]))

    if rng.random() < 0.4:
        return "".join(piece() + rng.choice(SEPARATORS) for _ in range(rng.randint(1, 6)))[:-1]
    text = rng.choice(LAYOUTS)
    for _ in range(rng.randint(0, 3)):
        at = rng.randint(0, len(text))
        text = text[:at] + rng.choice([piece(), ""]) + text[at + rng.choice([0, 1, 2, 4, 99]) :]
    return text


@pytest.mark.parametrize(
    ("seed", "zone"), [(1, "UTC"), (2, "America/New_York"), (3, "Australia/Lord_Howe")]
)
def test_generated_texts_give_the_date_of_node(server, tmp_path, seed, zone):
    rng = random.Random(seed)
    texts = list({_text(rng): None for _ in range(12_000)})
    script = tmp_path / "dates.js"
    script.write_text(f"console.log(JSON.stringify({json.dumps(texts)}.map(t => +new Date(t))))")
    env = os.environ | {"TZ": zone}
    theirs = json.loads(subprocess.check_output(["node", script], env=env))
    ours = json.loads(shell(server.uri, script, env=env).stdout)
    assert 0.1 < theirs.count(None) / len(texts) < 0.9
    assert [row for row in zip(texts, ours, theirs, strict=True) if row[1] != row[2]] == []
