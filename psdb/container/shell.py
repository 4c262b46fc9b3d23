"""Execution of `mongosh` init scripts in QuickJS.

`shell.js` implements the common shell helpers in terms of database commands, which this module
sends to the server.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any, Final

from bson import SON, json_util
from msgspec import json

_FUNCTIONS: Final = Path(__file__).parent / "shell.js"
_READING: Final = json_util.JSONOptions(document_class=SON, tz_aware=True)
_WRITING: Final = json_util.RELAXED_JSON_OPTIONS


class ScriptFailedError(Exception):
    """An init script threw an exception."""


class _Bridge:
    """Exchanges commands and replies with a script as Extended JSON."""

    def __init__(self, client: Any) -> None:
        self._client = client

    def command(self, db: str, text: str) -> str:
        """Run a command; a cursor is read to its end into the first batch."""
        from pymongo.errors import PyMongoError

        try:
            database = self._client[db]
            reply = database.command(json_util.loads(text, json_options=_READING))
            cursor = reply.get("cursor")
            if type(cursor) is dict and "firstBatch" in cursor:
                name = str(cursor["ns"]).partition(".")[2]
                while cursor["id"]:
                    more = database.command("getMore", cursor["id"], collection=name)["cursor"]
                    cursor["firstBatch"] += more["nextBatch"]
                    cursor["id"] = more["id"]
        except PyMongoError as error:
            reply = {"ok": 0, "errmsg": str(error).partition(", full error:")[0]}
        return json_util.dumps(reply, json_options=_WRITING)


def run_script(script: Path, uri: str, db: str, environment: dict[str, str]) -> None:
    """Run a script with its `db` variable bound to a database of the server at `uri`."""
    import quickjs
    from pymongo import MongoClient

    with MongoClient[dict[str, Any]](uri) as client:
        context = quickjs.Context()
        context.add_callable("__command", _Bridge(client).command)
        context.add_callable("__print", lambda text: sys.stdout.write(f"{text}\n") and None)
        context.set("__db", db)
        context.set("__environment", json.encode(environment).decode())
        try:
            context.eval(_FUNCTIONS.read_text(encoding="utf-8"))
            context.eval(script.read_text(encoding="utf-8"))
        except quickjs.JSException as error:
            raise ScriptFailedError(f"{script}: {error}") from None
