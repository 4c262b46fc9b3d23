"""Running `psdb shell`, and comparing what scripts have left on a server."""

from __future__ import annotations

import subprocess
import sys
import time
from contextlib import suppress

from bson import ObjectId
from bson.datetime_ms import DatetimeMS
from pymongo import MongoClient

from psdb.client.target import Target
from psdb.shell.commands import Exit, Session
from psdb.shell.connection import Connection
from psdb.shell.engine import Engine
from psdb.shell.host import Host
from psdb.shell.script import translate

SHELL = (sys.executable, "-m", "psdb", "shell")


def shell(*words, text="", **options):
    command = [*SHELL, *map(str, words)]
    return subprocess.run(
        command, input=text, capture_output=True, text=True, timeout=120, **options
    )


class Shell:
    """A shell in this process. Its current collection, `c`, has one document."""

    def __init__(self, uri):
        self.session = Session([Connection(Target.parse(uri))], "scripted", "c")
        self.engine = Engine(Host(self.session).answer)
        self.db = self.session.client.scripted
        self.db.c.insert_one({"_id": 1})

    def run(self, text, *, as_file=False):
        with suppress(Exit):
            self.engine.run(translate("stdin", text), "lines", shows_each=not as_file)

    def close(self):
        self.engine.close()
        self.db.command("dropDatabase")
        self.session.close()


def contents(uri):
    """Return all collections, indexes, users and roles, in a form that shows types and order."""
    with MongoClient(uri, directConnection=True, datetime_conversion="DATETIME_MS") as client:
        found = {
            name: _typed(list(client.admin[name].find({}, {"credentials": 0, "userId": 0})))
            for name in ("system.users", "system.roles")
        }
        for name in set(client.list_database_names()) - {"admin", "config", "local"}:
            for info in client[name].list_collections():
                c = client[name][info["name"]]
                indexes = [] if info["type"] == "view" else c.list_indexes()
                definitions = [dict(sorted(one.items())) for one in (info["options"], *indexes)]
                found[c.full_name] = _typed([*definitions, *c.find()])
        return found


def _typed(value):
    if isinstance(value, dict):
        return [(name, _typed(one)) for name, one in value.items()]
    if isinstance(value, list):
        return ("array", *map(_typed, value))
    if isinstance(value, DatetimeMS | ObjectId):
        is_id = isinstance(value, ObjectId)
        seconds = value.generation_time.timestamp() if is_id else int(value) / 1000
        if abs(time.time() - seconds) < 3600:
            return f"a new {type(value).__name__}"
    return f"{type(value).__name__} {value!r}"
