"""The design decisions are numbered consecutively, and are cited correctly."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
INDEX = ROOT / "docs/internals/decisions/index.md"
DECISIONS = sorted(INDEX.parent.glob("0*.md"))
NUMBERS = {path.name[:4] for path in DECISIONS}
SEARCHED = (".md", ".py", ".toml", ".yaml", ".sh")


def test_numbers_have_no_gaps_or_duplicates() -> None:
    found = [path.name[:5] for path in DECISIONS]
    assert found == [f"{number:04}-" for number in range(1, len(found) + 1)], (
        "a new decision takes the next number"
    )


def test_the_index_lists_every_decision() -> None:
    assert set(re.findall(r"\b\d{4}\b", INDEX.read_text("utf-8"))) == NUMBERS


def references(text: str) -> list[tuple[str, str]]:
    """Return (number named, number of the file linked to), which may be the same text."""
    links = re.findall(r"\[(?:decision )?(\d{4})\]\((?:[\w./]*/)?(\d{4})-[\w-]+\.md\)", text)
    named = re.findall(r"\bdecisions? (\d{4})\b", text)
    return [*links, *((number, number) for number in named)]


@pytest.mark.long
def test_references_lead_to_the_decision_they_name() -> None:
    done = subprocess.run(
        ["git", "ls-files", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        pytest.skip("not a git checkout")
    found, wrong = 0, []
    for name in done.stdout.splitlines():
        path = ROOT / name
        if path.suffix in SEARCHED and path.is_file() and path != Path(__file__).resolve():
            for named, linked in references(path.read_text(encoding="utf-8")):
                found += 1
                if named != linked or named not in NUMBERS:
                    wrong.append(f"{name}: decision {named}")
    assert found > 5
    assert not wrong, "\n".join(wrong)
