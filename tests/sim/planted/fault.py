"""A planted fault: a deliberate bug that the tests must detect, as in mutation testing."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Fault:
    """One planted fault.

    Attributes:
        name: A description of the broken rule.
        patches: `(module, old text, new text)`. The old text must occur exactly once.
        finders: The checks that should detect it.
        script: The script of tests/unit/raft/scripts that detects it, if any. For the finder
            `test`, a test as `module:function` or `module:function:argument`.
    """

    name: str
    patches: tuple[tuple[str, str, str], ...]
    finders: tuple[str, ...] = ("scripts", "storm")
    script: str = ""
