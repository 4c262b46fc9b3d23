"""Optional packages: each serves one feature, and `pyproject.toml` omits it where it has no wheel.

The feature then fails, or works less well, with a message that says what to install.
"""

from __future__ import annotations

import sys
from functools import cache
from importlib.util import find_spec
from typing import Final, NamedTuple


class Package(NamedTuple):
    distribution: str
    notice: str


INSTALL_ICU: Final = "run `pip install PyICU`, which needs a C++ compiler and ICU's headers"
PACKAGES: Final = {
    "icu": Package(
        "PyICU-wheels",
        "collations are approximate beyond a locale's own alphabet, and most locales are refused; "
        f"for exact ones, {INSTALL_ICU}",
    ),
    "python_calamine": Package(
        "python-calamine",
        "workbooks cannot be read; run `pip install python-calamine`, which may need Rust",
    ),
    "quickjs": Package(
        "quickjs-ng",
        "JavaScript is unavailable; run `pip install quickjs-ng`, which may need a C compiler",
    ),
    "setproctitle": Package(
        "setproctitle",
        "other users can see the password in the command line; to hide it, run "
        "`pip install setproctitle`, which may need a C compiler",
    ),
}
"""By the name of the module."""


def absence(module: str) -> str | None:
    """Return the notice of a module that is not installed. The module is not imported."""
    spec = find_spec(module)
    # Any directory of that name on the path is found too, but has no origin.
    return None if spec and spec.origin else PACKAGES[module].notice


@cache
def warn_if_absent(module: str) -> None:
    """Print the notice once. A Python warning would fail a test suite that forbids warnings."""
    if (notice := absence(module)) and sys.stderr:
        sys.stderr.write(f"PSDB warning: {notice}\n")
