"""Packages that `external` tests install into `.cache`. A test is skipped if that fails."""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from support.sources import ROOT

CACHE = ROOT / ".cache" / "packages"


def require(program):
    """Return the path of a program, or skip the test."""
    return shutil.which(program) or pytest.skip(f"needs {program}")


def installed(name, command_for):
    """Return the directory `name`, which the command `command_for(directory)` fills once."""
    target = CACHE / name
    if not target.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        directory = Path(tempfile.mkdtemp(dir=CACHE))
        result = subprocess.run(
            command_for(directory), cwd=directory, capture_output=True, text=True
        )
        if result.returncode:
            shutil.rmtree(directory)
            pytest.skip(f"cannot install {name}: {(result.stdout + result.stderr)[-500:]}")
        directory.rename(target)
    return target


def python_packages(requirement):
    """Return a directory for PYTHONPATH."""
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", requirement]
    return installed(requirement, lambda directory: [*pip, "--target", directory])


def conda_programs(name, package):
    """Return the directory with the programs of a package from conda-forge."""
    create = [require("micromamba"), "create", "--yes", "--quiet", "--channel=conda-forge"]
    return installed(name, lambda path: [*create, f"--prefix={path}/env", package]) / "env/bin"


def use_mongosh(monkeypatch):
    """Put the `mongosh` of `make tools` on PATH, or skip the test."""
    monkeypatch.setenv("PATH", str(ROOT / "node_modules" / ".bin"), prepend=":")
    monkeypatch.setenv("MONGOSH_FORCE_DISABLE_TELEMETRY_FOR_TESTING", "1")
    require("mongosh")


def java_packages(group, artifact, version):
    """Return a directory with the jars of a Maven artifact and its dependencies."""

    def command(directory):
        (directory / "pom.xml").write_text(
            "<project><modelVersion>4.0.0</modelVersion><groupId>test</groupId>"
            "<artifactId>test</artifactId><version>1</version><dependencies><dependency>"
            f"<groupId>{group}</groupId><artifactId>{artifact}</artifactId>"
            f"<version>{version}</version></dependency></dependencies></project>"
        )
        return [require("mvn"), "--quiet", "dependency:copy-dependencies", "-DoutputDirectory=."]

    return installed(f"{artifact}-{version}", command)
