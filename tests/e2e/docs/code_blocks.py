"""Extracts code blocks from the manual and runs them."""

from __future__ import annotations

import contextlib
import doctest
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
DEFAULT_PORT = "27017"


def blocks(page: str, language: str, heading: str) -> list[str]:
    """Return the code blocks of a page's section."""
    text = (ROOT / page).read_text(encoding="utf-8")
    section = text.split(f"\n## {heading}\n", 1)[1].split("\n## ", 1)[0]
    return re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)


def run_python(block: str, ports: dict[str, int], names: dict[str, object]) -> None:
    """Run a block as a doctest, with the documented ports replaced by real ones."""
    for written, real in ports.items():
        block = block.replace(f"127.0.0.1:{written}", f"127.0.0.1:{real}")
    test = doctest.DocTestParser().get_doctest(block, names, "page", "page", 0)
    assert test.examples
    report: list[str] = []
    doctest.DocTestRunner(verbose=False).run(test, out=report.append, clear_globs=False)
    names.update(test.globs)
    assert not report, "".join(report)


@contextlib.contextmanager
def session() -> Iterator[dict[str, object]]:
    """Yield the namespace of a Python session, and close its clients afterward."""
    names: dict[str, object] = {}
    try:
        yield names
    finally:
        for value in list(names.values()):
            client = getattr(value, "client", value)
            if type(client).__name__ == "MongoClient":
                client.close()  # type: ignore[attr-defined]
