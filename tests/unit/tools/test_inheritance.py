"""The servers that a server starts get each flag that names them as heirs, with its value."""

from __future__ import annotations

import pytest

from psdb.launch.options.inheritance import Heirs, inherited
from psdb.launch.options.server_options import DEFAULT_PORTS, parser_of


@pytest.mark.parametrize("role", DEFAULT_PORTS)
def test_every_flag_names_its_heirs(role):
    assert [one.dest for one in parser_of(role).actions if not hasattr(one, "heirs")] == ["help"]


def spelled(action):
    flag = action.option_strings[0]
    if action.nargs == 0:
        return [flag, flag]
    values = {"keep": "7d", "parameters": "a=-b=c", "slowms": "0", "slowOpSampleRate": "0.5"}
    default = str(next(iter(action.choices))) if action.choices else "7" if action.type else "-x y"
    return [f"{flag}={values.get(action.dest, default)}"]


@pytest.mark.parametrize("heir", [Heirs.SUPERVISED, Heirs.TEMPORARY])
@pytest.mark.parametrize("role", DEFAULT_PORTS)
def test_a_child_gets_exactly_the_flags_that_name_it(role, heir):
    parent, child = parser_of("up"), parser_of(role)
    required = ["--configdb=a:1"] * (role == "router")
    for action in parent.actions[1:]:
        options = parent.parse_known(spelled(action))[0]
        before = child.parse_known([*inherited(parent.parse_known([])[0], heir, child), *required])
        after = child.parse_known([*inherited(options, heir, child), *required])
        is_passed = heir in action.heirs and hasattr(before[0], action.dest)
        changes = {action.dest: getattr(options, action.dest)} if is_passed else {}
        assert (vars(after[0]), after[1]) == (vars(before[0]) | changes, []), action.dest
