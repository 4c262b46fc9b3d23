"""The flags and configuration options of earlier releases are still accepted."""

from __future__ import annotations

import functools
import json
from pathlib import Path
from typing import Any

import pytest

from e2e.formats.command_line import accepts, accepts_file, line
from psdb.cli import options
from psdb_server.parameters import Parameters

HERE = Path(__file__).resolve().parent
RELEASES = sorted(path.parent.name for path in HERE.glob("*/command-line.json"))


@pytest.fixture(params=RELEASES)
def released(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    monkeypatch.setattr(options, "build_parser", functools.cache(options.build_parser))
    text = (HERE / request.param / "command-line.json").read_text(encoding="utf-8")
    found: dict[str, Any] = json.loads(text)
    return found


@pytest.mark.workload
def test_subcommands_and_their_arguments(released: dict[str, Any]) -> None:
    refused = []
    for command, described in released["commands"].items():
        needs = described["needs"]
        for row in described["arguments"]:
            for name in row["names"]:
                others = {key: value for key, value in needs.items() if key not in row["names"]}
                lines = [line(command, others, name, value) for value in row["takes"]]
                if row["alone"]:
                    lines.append(line(command, others, name))
                refused += [" ".join(one) for one in lines if not accepts(one)]
    assert not refused, "\n".join(refused)


@pytest.mark.sweep
def test_options_of_configuration_files(released: dict[str, Any], tmp_path: Path) -> None:
    refused = [row for row in released["files"] if not accepts_file(*row, str(tmp_path))]
    assert not refused


def test_server_parameters(released: dict[str, Any]) -> None:
    for name, value in released["parameters"].items():
        taken = Parameters({name: value})[name]
        assert taken == (value if type(taken) is str else json.loads(value))
