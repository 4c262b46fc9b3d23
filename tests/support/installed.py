"""Build PSDB and install it into a separate virtual environment, as a user would."""

from __future__ import annotations

import subprocess
import sys
import sysconfig
from pathlib import Path

from support.servers import ROOT


def run(*command: str | Path, cwd: Path = ROOT) -> str:
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def pip(*arguments: str | Path) -> None:
    """Run pip. The callers pass --no-index, because all dependencies are already installed."""
    run(sys.executable, "-m", "pip", "-q", "--disable-pip-version-check", *arguments)


def build_wheel(source: Path, directory: Path) -> Path:
    pip("wheel", "--no-deps", "--no-build-isolation", "--no-index", "-w", directory, source)
    return next(directory.iterdir())


def make_environment(directory: Path, *requirements: str | Path) -> Path:
    """Install PSDB into a new environment that borrows the dependencies of the current one.

    A .pth file adds the current site-packages. Python does not process further .pth files in such a
    directory, so the editable install of the checkout stays invisible.
    """
    run(sys.executable, "-m", "venv", "--without-pip", directory)
    site_packages = sysconfig.get_path("purelib", vars={"base": str(directory)})
    Path(site_packages, "shared.pth").write_text(sysconfig.get_path("purelib"), encoding="utf-8")
    pip(
        "--python",
        directory,
        "install",
        "--ignore-installed",
        "--no-compile",
        "--no-deps",
        "--no-build-isolation",
        "--no-index",
        *requirements,
    )
    return directory
