"""The projects in `examples`, outside the repository, with PSDB installed from its wheel."""

from __future__ import annotations

import shutil
from importlib.util import find_spec
from pathlib import Path

import pytest

from support.installed import build_wheel, make_environment, run
from support.servers import ROOT
from support.slices import long


@pytest.fixture(scope="module")
def projects(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("example")
    wheel = build_wheel(ROOT, directory / "wheel")
    for name in ("frameworks", "shop"):
        shutil.copytree(ROOT / "examples" / name, directory / name)
    make_environment(directory / ".venv", wheel)
    return directory


@pytest.mark.parametrize(
    ("name", "passed", "flags"),
    [
        long("shop", 5, ()),
        pytest.param("shop", 5, ("-n", "4", "--psdb-share"), marks=pytest.mark.long),
        long("frameworks", 6 if find_spec("beanie") else 5, ()),
    ],
    ids=["one by one", "at once", "frameworks"],
)
def test_the_example_projects_pass_their_tests(
    projects: Path, name: str, passed: int, flags: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    for variable in ("PYTHONPATH", "PYTEST_XDIST_WORKER", "PYTEST_XDIST_WORKER_COUNT"):
        monkeypatch.delenv(variable, raising=False)
    output = run(projects / ".venv/bin/python", "-m", "pytest", "-q", *flags, cwd=projects / name)
    assert f"{passed} passed" in output
