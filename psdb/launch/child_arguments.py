"""Command lines of the servers that `psdb up` starts."""

from __future__ import annotations

import argparse
from typing import Final

from psdb.directory import data_directory
from psdb.directory.layout import Layout, Process
from psdb.launch import cache_size
from psdb.launch.options.inheritance import Heirs, inherited
from psdb.launch.options.server_options import parser_of

_LOCALHOST_EXCEPTION: Final = "enableLocalhostAuthBypass"


def command_line(options: argparse.Namespace, layout: Layout, process: Process) -> list[str]:
    """Return the arguments of one process of the cluster that `psdb up` runs with `options`."""
    arguments = [process.role, "--port", str(process.port), "--supervised"]
    arguments += ["--logpath", str(layout.log(process))]
    # The cluster's key alone requires no login, and the supervisor has consulted the marks.
    arguments += ["--auth", *["--asMongod"] * options.asMongod] if options.auth else ["--noauth"]
    if options.auth and not _needs_localhost_exception(options, layout, process):
        # This precedes the user's parameters, so that an explicit value overrides it.
        arguments += ["--setParameter", f"{_LOCALHOST_EXCEPTION}=false"]
    arguments += inherited(options, Heirs.SUPERVISED, parser_of(process.role))
    if options.metricsPort is not None:
        arguments += ["--metricsPort", str(options.metricsPort + layout.processes.index(process))]
    if process.role == "router":
        return [*arguments, "--configdb", layout.set_address("config")]
    if not layout.of_role("router"):
        arguments.append("--unsharded")
    if options.cacheSizeMB is None and options.wiredTigerCacheSizeGB is None:
        roles = [server.role for server in layout.processes]
        arguments += ["--cacheSizeMB", str(cache_size.of_member(process.role, roles))]
    arguments += ["--replSet", process.replica_set]
    return [*arguments, "--dbpath", str(layout.directory(process))]


def _needs_localhost_exception(
    options: argparse.Namespace, layout: Layout, process: Process
) -> bool:
    """Return whether a client may have to create the first user on this server.

    The exception ends by itself only on a server that can see a user. Shards never see the
    cluster's users, and an empty member sees none until it has synchronized, so they start without
    it. The supervisor does not need it, because it authenticates with the cluster key.
    """
    if options.first_user is not None:
        return False
    if layout.of_role("router"):
        return process.role == "router"
    existing = [
        member for member in layout.processes if data_directory.has_data(layout.directory(member))
    ]
    return not existing or process in existing
