"""Charts the failover times that `make soak` appends to `bench/results/failovers.jsonl`."""

from __future__ import annotations

import json
import statistics
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
RECORD = ROOT / "bench/results/failovers.jsonl"
PICTURE = RECORD.with_suffix(".svg")
WIDTH, LEFT, ROW, TOP = 720, 190, 44, 40
SECONDS_MAX = 8.0


def picture(rows: list[dict[str, Any]]) -> str:
    """Draw one row per kind of fault, with a dot for each failover and a bar for the median."""
    kinds: dict[str, list[float]] = {}
    for row in rows:
        kinds.setdefault(row["kind"], []).append(row["seconds"])
    height = TOP + ROW * len(kinds) + 40

    def x(seconds: float) -> float:
        return LEFT + min(seconds, SECONDS_MAX) / SECONDS_MAX * (WIDTH - LEFT - 20)

    opening = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
        'font-family="sans-serif" font-size="12">'
    )
    parts = [
        opening,
        f'<rect width="{WIDTH}" height="{height}" fill="white"/>',
        '<text x="10" y="20" font-weight="bold">Seconds until a new write succeeds</text>',
    ]
    for second in range(int(SECONDS_MAX) + 1):
        parts.append(
            f'<line x1="{x(second):.0f}" y1="{TOP}" x2="{x(second):.0f}" '
            f'y2="{height - 34}" stroke="#ddd"/>'
        )
        parts.append(
            f'<text x="{x(second):.0f}" y="{height - 18}" text-anchor="middle">{second}</text>'
        )
    for number, (kind, seconds) in enumerate(kinds.items()):
        y = TOP + ROW * number + ROW / 2
        parts.append(f'<text x="10" y="{y - 2:.0f}">{kind}</text>')
        parts.append(f'<text x="10" y="{y + 13:.0f}" fill="#777">{len(seconds)} rounds</text>')
        parts += [
            f'<circle cx="{x(value):.1f}" cy="{y:.0f}" r="5" fill="#2a6fb0" fill-opacity="0.45"/>'
            for value in seconds
        ]
        middle = x(statistics.median(seconds))
        parts.append(
            f'<line x1="{middle:.1f}" y1="{y - 12:.0f}" x2="{middle:.1f}" '
            f'y2="{y + 12:.0f}" stroke="#b03030" stroke-width="2"/>'
        )
    return "\n".join([*parts, "</svg>"]) + "\n"


def main() -> None:
    lines = RECORD.read_text(encoding="utf-8").splitlines()
    PICTURE.write_text(picture([json.loads(line) for line in lines]), encoding="utf-8")


if __name__ == "__main__":
    main()
