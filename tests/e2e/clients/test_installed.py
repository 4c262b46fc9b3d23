"""Installed next to an application, PSDB does not shadow the application's modules."""

from __future__ import annotations

import sys
from pathlib import Path
from zipfile import ZipFile

import pytest

from support.installed import build_wheel, make_environment, run
from support.servers import ROOT, Server
from support.slices import sample
from support.sources import PACKAGES

pytestmark = pytest.mark.long

APPLICATIONS = {
    "packages": ("router/__init__.py", "configsvr/__init__.py"),
    "folders without __init__.py": ("router/views.py", "shardsvr/views.py"),
    "modules": ("router.py", "configsvr.py"),
}
"""Each application's files, named like the top-level directories of a PSDB checkout."""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(ROOT, tmp_path_factory.mktemp("wheel"))


@pytest.fixture(scope="module", params=["wheel", pytest.param("editable", marks=pytest.mark.long)])
def environment(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install PSDB into an environment of its own."""
    what = ["-e", ROOT] if request.param == "editable" else [request.getfixturevalue("wheel")]
    return make_environment(tmp_path_factory.mktemp(request.param) / "venv", *what)


@pytest.fixture(params=sample(APPLICATIONS))
def application(request: pytest.FixtureRequest, environment: Path, tmp_path: Path) -> Path:
    """Write an application with one test, and provide its environment."""
    directory = tmp_path / "application"
    tests = ""
    for name in APPLICATIONS[request.param]:
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"NAME = {name!r}", encoding="utf-8")
        module = name.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
        tests += f"""
def test_{module.replace(".", "_")}():
    from {module} import NAME
    assert NAME == {name!r}
"""
    (directory / "test_own.py").write_text(tests, encoding="utf-8")
    (directory / ".venv").symlink_to(environment)
    return directory


def test_an_application_keeps_its_names(
    application: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    programs = application / ".venv/bin"
    with Server.up(tmp_path / "data", tree=application) as server:  # python -m psdb
        output = run(programs / "psdb", "ping", f"127.0.0.1:{server.port}", cwd=application)
        assert output.endswith("answers\n")
        assert "2 passed" in run(programs / "python", "-m", "pytest", "-q", cwd=application)


def test_the_wheel_has_all_files_and_no_foreign_name(wheel: Path) -> None:
    files = {
        path.relative_to(package.parent).as_posix()
        for package in PACKAGES.values()
        for path in package.rglob("*")
        if path.is_file() and path.suffix != ".pyc"
    }
    with ZipFile(wheel) as archive:
        names = {name for name in archive.namelist() if ".dist-info/" not in name}
    assert names == files
    assert all(name.startswith("psdb") for name in names)


def test_the_source_distribution_gives_the_same_wheel(wheel: Path, tmp_path: Path) -> None:
    run(sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", tmp_path / "source")
    source = next((tmp_path / "source").iterdir())
    assert build_wheel(source, tmp_path / "wheel").read_bytes() == wheel.read_bytes()
