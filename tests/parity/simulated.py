"""A simulated deployment behind the part of PyMongo's interface that the case runner uses."""

from __future__ import annotations

import contextlib
import itertools
from types import SimpleNamespace

import bson
from bson.binary import Binary
from msgspec.structs import replace

from psdb.compat.cases import Leeway
from psdb.compat.runner import Runner
from sim.deployment import Deployment
from sim.loop import SimLoop, running


class SimulatedClient:
    """Sends one command at a time. Virtual time passes only while a command is under way."""

    def __init__(self, deployment):
        self.deployment = deployment
        self._connection = deployment.client("client")
        self._numbers = itertools.count(1)
        self._implicit = self.start_session()

    def __getitem__(self, database):
        def command(body, *, codec_options, session, **_):
            body = {**body, "lsid": session or self._implicit}
            sending = self._connection.reply_to(database, body)
            return bson.decode(self.deployment.loop.run_until_complete(sending), codec_options)

        return SimpleNamespace(command=command)

    def start_session(self, **_):
        return {"id": Binary(next(self._numbers).to_bytes(16, "big"), 4)}


def depends_on_documents(runner, collections, case, difference):
    """Return whether documents cause a step's error, in a scan whose order is unspecified."""
    position = difference.position
    if Leeway.SCAN_ORDER not in case.steps[position].leeway:
        return False
    empty = tuple(replace(each, documents=()) for each in collections)
    return "error" not in runner.run(empty, case)[position]


@contextlib.contextmanager
def simulated(*, sharded, **options):
    """Start a `Deployment`, and yield it with a runner of cases."""
    with running(SimLoop(0, steps_max=10**9, seconds_max=10**6)) as loop:
        deployment = Deployment(loop, 0, sharded=sharded, **options)
        loop.run_until_complete(deployment.start())
        yield deployment, Runner(SimulatedClient(deployment))
