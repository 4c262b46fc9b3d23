"""The switches of the host's optimizations, which are internal and not public API.

They apply from a member's start, so they are in the environment and not in the parameter
`disabledOptimizations`. With both off, a member stores and ticks as an ordinary server does.
"""

from __future__ import annotations

import os
from typing import Final

VARIABLE: Final = "PSDB_MOCK_DISABLED_OPTIMIZATIONS"
MEMORY_DISK: Final = "memoryDisk"
"""Without it, each deployment has a temporary directory until the host exits."""
RESTING_TICKS: Final = "restingTicks"
"""Without it, the Raft ticks of an idle member continue."""
_NAMES: Final = (MEMORY_DISK, RESTING_TICKS)


def disabled() -> frozenset[str]:
    """Return the names that the variable lists, separated by commas. Raises ValueError."""
    names = frozenset(filter(None, os.environ.get(VARIABLE, "").split(",")))
    if not names.issubset(_NAMES):
        raise ValueError(f"{VARIABLE} must list only these names: {', '.join(_NAMES)}")
    return names
