"""The versions of MongoDB whose behavior a server can present to its clients."""

from __future__ import annotations

from enum import IntEnum
from typing import Final

FLAG: Final = "--mongodb-version"
VARIABLE: Final = "PSDB_MONGODB_VERSION"
"""The environment variable from which the launchers and the image take the version."""
PARAMETER: Final = "mongodbVersion"


class Version(IntEnum):
    """A release series. Its value is its wire version, so later series compare as greater."""

    V7_0 = 21
    V8_0 = 25
    V8_3 = 28

    def __str__(self) -> str:
        return self.name[1:].replace("_", ".")

    @property
    def release(self) -> str:
        """The version in `buildInfo`, such as `8.3.0`."""
        return f"{self}.0"

    @property
    def array(self) -> list[int]:
        return [*map(int, self.release.split(".")), 0]


OLDEST: Final = Version.V7_0
LATEST: Final = Version.V8_3
CHOICES: Final = {str(version): version for version in (OLDEST, Version.V8_0, LATEST)}


def series(text: str) -> str:
    """Return a version without its patch number, which does not change behavior."""
    start, _, patch = text.rpartition(".")
    return start if start in CHOICES and patch.isdecimal() else text


def parse(text: object) -> Version:
    """Return the version that a user has chosen. Raises ValueError."""
    if (chosen := series(str(text))) not in CHOICES:
        raise ValueError(f"the MongoDB version must be one of {', '.join(CHOICES)}, not '{text}'")
    return CHOICES[chosen]
