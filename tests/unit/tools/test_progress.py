"""Progress reporting: a bar on a terminal, periodic lines otherwise."""

from __future__ import annotations

import io

import pytest

from psdb.terminal.progress import Progress


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    now = [100.0]
    monkeypatch.setattr("psdb.terminal.progress.time.monotonic", lambda: now[0])
    return now


def test_a_terminal_gets_a_bar(clock: list[float]) -> None:
    out = Terminal()
    with Progress("psdb import", 4_000_000, out=out) as progress:
        progress.add(1)
        assert out.getvalue() == ""
        clock[0] += 10
        progress.reach(1_000_000)
        clock[0] += 0.1  # too soon for a redraw
        progress.add(5)
        bar = "█" * 7 + "▌" + " " * 22
        assert out.getvalue() == f"\r\x1b[K|{bar}| 25%  1.00MB of 4.00MB, 00:30 left"
    assert out.getvalue().endswith("\r\x1b[K")


def test_a_log_gets_periodic_lines(clock: list[float]) -> None:
    out = io.StringIO()
    with Progress("psdb export", 0, "documents", out=out) as progress:
        for _ in progress.over(range(25)):
            clock[0] += 1
    assert out.getvalue() == "psdb export: 10 documents\npsdb export: 20 documents\n"


def test_quiet_prints_nothing(clock: list[float]) -> None:
    out = Terminal()
    with Progress("psdb import", 5, quiet=True, out=out) as progress:
        clock[0] += 100
        progress.add(3)
    assert out.getvalue() == ""
