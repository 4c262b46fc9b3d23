"""The generated pages match the code, the benchmark results and a running server."""

from __future__ import annotations

import importlib
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient

from support.servers import Server

ROOT = Path(__file__).resolve().parents[3]

with pytest.MonkeyPatch.context() as patch:
    patch.syspath_prepend(ROOT / "docs/tools")
    compatibility, generate, markup, probes = map(
        importlib.import_module, ("compatibility", "generate", "markup", "probes")
    )


@pytest.fixture(scope="module")
def answers(server: Server) -> Iterator[Any]:
    with MongoClient(server.uri) as client:
        yield probes.run(client.psdb_probes)


def test_generated_pages_are_up_to_date(answers: Any) -> None:
    for path, text in generate.pages(answers).items():
        assert path.read_text(encoding="utf-8") == text, f"{path.name} is stale: run `make docs`"


def test_no_feature_has_two_statuses(answers: Any) -> None:
    statuses: dict[str, set[bool]] = {}
    for section in compatibility.build(answers):
        for _group, entry in section.of("yes", "partly", "no"):
            statuses.setdefault(entry.name, set()).add(entry.state == "no")
    assert [name for name, found in statuses.items() if len(found) > 1] == []


def test_the_python_reference_lists_every_public_member() -> None:
    import psdb.testing

    headings = re.findall(r"^#+ (.*)$", generate.python_reference.page(), re.MULTILINE)
    for name in psdb.testing.__all__:
        assert name in headings
        for member in set(dir(getattr(psdb.testing, name))) - set(dir(Exception)):
            assert member[0] == "_" or member in headings or f"{name}.{member}" in headings


def test_the_python_reference_shows_every_argument_of_open() -> None:
    page = generate.python_reference.page()
    for name in ("open", "open_async"):
        assert (
            f"psdb.{name}(path=None, *, mongodb_version=None, read_only=False, **options)" in page
        )


def test_refusals_are_mongodb_errors_with_a_code(answers: Any) -> None:
    texts = [text for section in answers.values() for text in section.values() if text]
    assert texts
    assert all(text.endswith(")") and "InternalError" not in text for text in texts)
    assert not [text for text in texts if text.endswith("(1)")]


def test_a_name_missing_from_the_catalog_is_an_error(
    answers: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    from psdb_query.updates import table

    monkeypatch.setitem(table.MODIFIERS, "$nobody", table.MODIFIERS["$set"])
    with pytest.raises(SystemExit, match=r"update_operators: \$nobody"):
        compatibility.build(answers)


def test_an_unimplemented_operator_is_listed_as_unsupported(
    answers: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    from psdb_query.expressions import table

    monkeypatch.setitem(table.OPERATORS, "$add", None)
    (expressions,) = [s for s in compatibility.build(answers) if s.title == "Expressions"]
    assert ("arithmetic", "$add") in [(g, e.name) for g, e in expressions.of("no")]
    assert ("arithmetic", "$subtract") in [(g, e.name) for g, e in expressions.of("yes")]


def test_only_the_metrics_of_the_readme_are_replaced() -> None:
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    made = markup.with_figures(readme, "- a figure\n")
    assert f"-->\n- a figure\n{markup.END}" in made
    assert made.split(markup.BEGIN)[0] == readme.split(markup.BEGIN)[0]
    assert made.split(markup.END)[1] == readme.split(markup.END)[1]


def test_the_comparison_shows_losses_and_every_topology() -> None:
    comparison = importlib.import_module("comparison")
    rows = [
        {"group": "bulk", "name": name, "ratio": ratio}
        for name, ratio in (("win", 0.125), ("loss", 2.0))
    ]
    run = {"documents": 10, "rounds": 3, "rows": rows}
    runs = [run | {"topology": topology} for topology in comparison.TOPOLOGIES]
    assert "| Bulk writes |" + " **0.50** (0.12 to 2.0) |" * 3 in comparison.summary(runs)
    assert comparison.chart(runs).count("<circle") == 2


def test_one_command_measures_every_table(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(ROOT / "bench")
    measurements = importlib.import_module("figures").MEASUREMENTS
    assert {name for name, _ in generate.performance.TABLES.values()} == measurements.keys()
