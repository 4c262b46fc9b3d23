"""Charts in Chromium. Bars are measured on the screen and read against the labeled axes."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import pytest
from bson import Decimal128
from pymongo.database import Database

from e2e.dashboard.pages import MARKUP, Page
from support.slices import sample

_BOX = "({text: node.textContent, ...node.getBoundingClientRect().toJSON()})"
_ROWS = [("Dream", 3750), ("Dream", 3250), ("Biscoe", 5000), ("Torgersen", -1500), (MARKUP, 250)]


def values(page: Page) -> dict[str, float]:
    return {label: float(value) for label, value in page.rows(".chart-values")}


def reader(page: Page, axis: str, parse: Callable[[str], float] = float) -> Callable[..., float]:
    """Return the function from a screen coordinate to its value on an axis."""
    first, *_, last = page.each(f".bar-chart .ticks.{axis} span", _BOX)
    size = "width" if axis == "x" else "height"
    start, end = (tick[axis] + tick[size] / 2 for tick in (first, last))
    low, high = parse(first["text"]), parse(last["text"])
    return lambda pixel: low + (pixel - start) * (high - low) / (end - start)


@pytest.mark.parametrize("name", sample([MARKUP, "Body Mass", "Avg. price", "$ (net)", "2026", ""]))
def test_any_field_name_gives_the_aggregation_values(
    page: Page, db: Database[Any], name: str
) -> None:
    db.plain.insert_many({"island": island, "mass": mass} for island, mass in _ROWS)
    db.named.insert_many({f"by {name}": island, name: mass} for island, mass in _ROWS)
    page.open("named", "chart")
    shown = f'"{name}"' if "." in name or not name else name
    for word, operator in (("Sum", "$sum"), ("Mean", "$avg"), ("Maximum", "$max")):
        page.choose("measure", f"{word} of {shown}")
        groups = db.plain.aggregate([{"$group": {"_id": "$island", "v": {operator: "$mass"}}}])
        assert values(page) == {group["_id"]: group["v"] for group in groups}
        assert page.text(".title.x") == f"{word} of {shown}".strip()
    assert name in page.text(".title.y")


def test_horizontal_bars_match_their_axis(page: Page, db: Database[Any]) -> None:
    db.c.insert_many({"island": island, "mass": mass} for island, mass in _ROWS)
    db.c.insert_one({"mass": 1})
    page.open("c", "chart", by="island", measure="sum mass")
    assert page.texts(".lying b") == ["7000", "5000", "250", "-1500"]
    read = reader(page, "x")
    ends = [read(bar[side]) for bar in page.each(".lying i", _BOX) for side in ("left", "right")]
    assert ends == pytest.approx([0, 7000, 0, 5000, 0, 250, -1500, 0], abs=30)
    assert "1 document in which island is missing" in page.text(".result .empty")


def test_numbers_are_placed_by_magnitude(page: Page, db: Database[Any]) -> None:
    db.c.insert_many({"n": n} for n in (1, 2, 2, Decimal128("2"), 10, 50, 50, "x", float("nan")))
    page.open("c", "chart", by="n")
    across, up = reader(page, "x"), reader(page, "y")
    bars = page.each(".standing i", _BOX)
    centers = [across(bar["x"] + bar["width"] / 2) for bar in bars]
    assert centers == pytest.approx([1, 2, 10, 50], abs=0.1)
    assert [up(bar["top"]) for bar in bars] == pytest.approx([1, 3, 1, 2], abs=0.03)
    assert page.texts(".title") == ["Number of documents", "n"]
    assert "Not shown: 2 documents" in page.text(".result .empty")


def test_a_histogram_matches_bucket(page: Page, db: Database[Any]) -> None:
    db.c.insert_many({"x": n / 100} for n in [*range(60), *range(190, 200)])
    page.open("c", "chart", by="x")
    boundaries = [n / 10 for n in range(21)]
    buckets = db.c.aggregate([{"$bucket": {"groupBy": "$x", "boundaries": boundaries}}])
    assert values(page) == {f"{b['_id']:g} – {b['_id'] + 0.1:g}": b["count"] for b in buckets}
    last = page.each(".standing i", _BOX)[-1]
    assert reader(page, "x")(last["left"]) == pytest.approx(1.9, abs=0.01)


@pytest.mark.parametrize("convert", [lambda day: day, lambda day: day.date().isoformat()])
def test_dates_are_placed_in_time(page: Page, db: Database[Any], convert: Any) -> None:
    days = [datetime(2026, month, 15, tzinfo=UTC) for month in (1, 2, 2, 11)]
    db.c.insert_many({"day": convert(day), "n": 5} for day in days)
    page.open("c", "chart", by="day", measure="sum n")
    assert values(page) == {"2026-01": 5, "2026-02": 10, "2026-11": 5}
    assert page.text(".title.x") == "day, by month (UTC)"
    read = reader(page, "x", lambda text: datetime.fromisoformat(f"{text}-01T00Z").timestamp())
    starts = [read(bar["left"]) for bar in page.each(".standing i", _BOX)]
    months = [datetime(2026, month, 1, tzinfo=UTC).timestamp() for month in (1, 2, 11)]
    assert starts == pytest.approx(months, abs=86_400)


def test_a_chart_follows_the_filter_or_pipeline(page: Page, db: Database[Any]) -> None:
    db.c.insert_many({"tags": ["a", "b"][: n % 2 + 1], "n": n} for n in range(10))
    page.open("c", "chart", by="tags", query="{n: {$gte: 4}}")
    assert values(page) == {"a": 6, "b": 3}
    page.run("[{$project: {_id: 0, size: {$toString: {$size: '$tags'}}}}]")
    assert values(page) == {"1": 5, "2": 5}


def test_load_charts_have_labeled_axes(page: Page) -> None:
    page.wait("[aria-label=Operations] .ticks.y span")
    for chart in ("Operations", "Latency"):
        ticks = page.texts(f"[aria-label={chart}] .ticks.y span")
        assert len(ticks) >= 3
        assert ticks[0] == "0"
        assert page.texts(f"[aria-label={chart}] .ticks.x span")[::5] == ["−5 min", "now"]
