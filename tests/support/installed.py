"""PSDB as a wheel in an environment of its own, for tests of what its users have."""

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
    """Call pip so that it needs no network: what builds and runs PSDB is installed here."""
    run(sys.executable, "-m", "pip", "-q", "--disable-pip-version-check", *arguments)


def build_wheel(source: Path, folder: Path) -> Path:
    pip("wheel", "--no-deps", "--no-build-isolation", "--no-index", "-w", folder, source)
    return next(folder.iterdir())


def make_environment(folder: Path, *what: str | Path) -> Path:
    """Install PSDB into an environment of its own that shares this one's other packages.

    They come by a path in a .pth file: Python does not look for further .pth files there, so the
    checkout, which is installed here, is not seen.
    """
    run(sys.executable, "-m", "venv", "--without-pip", folder)
    own = sysconfig.get_path("purelib", vars={"base": str(folder)})
    Path(own, "shared.pth").write_text(sysconfig.get_path("purelib"), encoding="utf-8")
    pip(
        "--python",
        folder,
        "install",
        "--ignore-installed",
        "--no-deps",
        "--no-build-isolation",
        "--no-index",
        *what,
    )
    return folder
