"""Runs the text of a finding's command in the engine of `psdb shell`, for simulated servers."""

from __future__ import annotations

import atexit

import bson

from psdb.shell.engine import Engine
from psdb.shell.script import ScriptError, translate

_FIXED = {
    "current_database": {"connection": 0, "name": "test"},
    "environment": {},
    "command_line": [],
}
_replies, _unanswered = [], []


def _answer(name, parameters):
    if name in _FIXED:
        return {"value": _FIXED[name]}
    assert (name, parameters["target"]["db"]) == ("run_command", "admin")
    if _replies:
        return {"value": _replies.pop(0)}
    _unanswered.append(bson.decode(parameters["command"].raw))
    return {"error": {"name": "Error", "message": "no reply yet"}}


_engine = Engine(_answer)
atexit.register(_engine.close)


def next_command(text, replies):
    """Return the command that a script sends after these replies, or None at its end.

    The script starts again for each command, so that the caller may be asynchronous.
    """
    _replies[:] = replies
    try:
        _engine.run(translate("remedy", text), "none", shows_each=True)
    except ScriptError:
        if not _unanswered:
            raise
        return _unanswered.pop()
    return None
