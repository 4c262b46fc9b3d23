"""No pattern depends on the possessive repetition that is wrong before Python 3.11.5."""

from __future__ import annotations

import importlib
import re
from re import _parser

import pytest

from psdb_base.encoding.short_elements import short_elements
from psdb_base.possessive import any_number_of
from support.sources import modules

NEVER = list(_parser.parse("(?!)"))


def unsafe_repetitions(node):
    """Count the possessive repetitions of more than one character that lack the workaround."""
    if not isinstance(node, list | tuple | _parser.SubPattern):
        return 0
    count = sum(map(unsafe_repetitions, node))
    if len(node) == 2 and node[0] is _parser.POSSESSIVE_REPEAT:
        body = node[1][2]
        operation, argument = body[-1]
        is_safe = operation is _parser.BRANCH and repr(argument[1][-1]) == repr(NEVER)
        count += body.getwidth() != (1, 1) and not (len(body) == 1 and is_safe)
    return count


def is_safe(pattern):
    return not unsafe_repetitions(_parser.parse(pattern.pattern, pattern.flags))


@pytest.mark.parametrize("kind", [str, str.encode])
def test_a_repetition_that_fails_partway_consumes_nothing(kind):
    pattern = re.compile(any_number_of(kind("a[^;]*+;|b")))
    assert pattern.match(kind("ax;baxx")).end() == 4
    assert pattern.match(kind("axx")).end() == 0
    assert is_safe(pattern)


def test_the_check_finds_a_plain_possessive_group():
    assert not is_safe(re.compile("x(y|(?:ab*c)*+)"))
    assert is_safe(re.compile("[ab]*+(?:ab)*"))


@pytest.mark.workload
def test_all_patterns_use_the_workaround():
    patterns = {"short_elements": short_elements()}
    for name, path in modules().items():
        if "\nimport re\n" in path.read_text(encoding="utf-8") and ".platforms.win" not in name:
            for attribute, value in vars(importlib.import_module(name)).items():
                if isinstance(value, re.Pattern):
                    patterns[f"{name}.{attribute}"] = value
    assert len(patterns) > 50
    assert [name for name, pattern in patterns.items() if not is_safe(pattern)] == []
