"""Resolve the wheels for each supported Python and platform, and write the table in limits.md.

`make` installs the locked versions, and pip the newest, even if only an older one has a wheel. Both
are therefore resolved. The exit code is 1 if a package for a single feature blocks an installation.
"""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path
from typing import Any, Final, NamedTuple

from packaging import tags
from packaging.markers import Marker
from packaging.utils import parse_wheel_filename

from psdb_base.optional import PACKAGES

ROOT: Final = Path(__file__).resolve().parents[2]
PAGE: Final = ROOT / "docs/reference/limits.md"
MINOR_VERSIONS: Final = range(14, 16)
_HEADER: Final = "| Platform | Python | Omitted | Needs a compiler | `make test` also compiles |\n"
_PURE_FALLBACKS: Final = {"google-crc32c", "pymongo", "pyyaml", "watchdog"}
"""Their source archives install without a compiler."""
_CORE: Final = {"cramjam", "greenlet", "msgspec", "numpy", "orjson", "regex", "xxhash"}
"""The compiled packages without which no server runs."""

Package = dict[str, Any]
"""An entry of a lock in the format of PEP 751."""


class Platform(NamedTuple):
    system: str
    machine: str
    wheel_tags: list[str]
    kernel: str = ""

    def installed(self, packages: list[Package], minor: int) -> list[Package]:
        environment = {
            "sys_platform": self.system,
            "os_name": "nt" if self.system == "win32" else "posix",
            "platform_machine": self.machine,
            "platform_version": self.kernel,
            "python_full_version": f"3.{minor}.0",
        }
        return [
            one
            for one in packages
            if "marker" not in one or Marker(one["marker"]).evaluate(environment)
        ]

    def compiled(self, packages: list[Package], minor: int) -> set[str]:
        """Return the names of the packages that an installation would have to compile."""
        accepted = {
            *tags.cpython_tags((3, minor), [f"cp3{minor}"], self.wheel_tags),
            *tags.compatible_tags((3, minor), f"cp3{minor}", self.wheel_tags),
        }
        needed = self.installed(packages, minor)
        return {one["name"] for one in needed if accepted.isdisjoint(_tags(one))} - _PURE_FALLBACKS


def _tags(package: Package) -> Iterator[tags.Tag]:
    for wheel in package.get("wheels", ()):
        yield from parse_wheel_filename(wheel.get("name") or wheel["url"].rpartition("/")[2])[3]


def _glibc(minor: int, machine: str) -> Platform:
    versions = ["1", "2010", "2014", *(f"_2_{older}" for older in range(minor + 1))]
    return Platform("linux", machine, [f"manylinux{one}_{machine}" for one in versions])


def _musl(machine: str) -> Platform:
    return Platform("linux", machine, [f"musllinux_1_{minor}_{machine}" for minor in (1, 2)])


def _macos(version: int, machine: str) -> Platform:
    kernel = f"Darwin Kernel Version {version + 9}.0.0"
    return Platform("darwin", machine, list(tags.mac_platforms((version, 0), machine)), kernel)


PLATFORMS: Final = {
    "Linux with glibc 2.39 or later, x86-64": _glibc(39, "x86_64"),
    "Linux with glibc 2.39 or later, ARM64": _glibc(39, "aarch64"),
    "Linux with glibc 2.28 to 2.38, x86-64": _glibc(28, "x86_64"),
    "Linux with glibc 2.28 to 2.38, ARM64": _glibc(28, "aarch64"),
    "Alpine, x86-64": _musl("x86_64"),
    "Alpine, ARM64": _musl("aarch64"),
    "macOS 15 or later, Apple silicon": _macos(15, "arm64"),
    "macOS 12 to 14, Apple silicon": _macos(12, "arm64"),
    "macOS 15 or later, Intel": _macos(15, "x86_64"),
    "macOS 12 to 14, Intel": _macos(12, "x86_64"),
    "Windows, x86-64": Platform("win32", "AMD64", ["win_amd64"]),
    "Windows, ARM64": Platform("win32", "ARM64", ["win_arm64"]),
}


def _resolve(source: str) -> list[Package]:
    command = [sys.executable, "-m", "uv", "pip", "compile", source, "--universal"]
    command += ["--format=pylock.toml", f"--python-version=3.{MINOR_VERSIONS[0]}"]
    return tomllib.loads(subprocess.check_output(command, cwd=ROOT, text=True))["packages"]  # noqa: S603


def _gaps(
    platform: Platform, minor: int, server: list[Package], development: list[Package]
) -> tuple[set[str], set[str], set[str]]:
    """Return the names for the last three columns of the table."""
    optional = {one.distribution.lower() for one in PACKAGES.values()}
    omitted = optional - {one["name"] for one in platform.installed(server, minor)}
    compiled = platform.compiled(server, minor)
    return omitted, compiled, platform.compiled(development, minor) - compiled


def main() -> int:
    server = _resolve("requirements-image.lock") + _resolve("pyproject.toml")
    development = _resolve("requirements.lock")
    table, problems = f"{_HEADER}|---|---|---|---|---|\n", []
    for name, platform in PLATFORMS.items():
        gaps = {minor: _gaps(platform, minor, server, development) for minor in MINOR_VERSIONS}
        for columns, minors in groupby(gaps, gaps.__getitem__):
            first, *others = minors
            versions = f"3.{first} to 3.{others[-1]}" if others else f"3.{first}"
            if not any(columns):
                continue
            cells = [", ".join(f"`{one}`" for one in sorted(column)) for column in columns]
            table += f"| {' | '.join([name, versions, *cells])} |\n"
            problems += [f"{one} blocks {name}, Python {versions}\n" for one in columns[1] - _CORE]
    text, count = re.subn(rf"{re.escape(_HEADER)}(\|.*\n)*", table, PAGE.read_text("utf-8"))
    assert count == 1, f"{PAGE} lacks the table"
    PAGE.write_text(text, "utf-8")
    sys.stderr.writelines(problems)
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
