"""Runs `psdb`, and kills it with all its servers after one step of a growth.

Usage: python interrupted_growth.py COUNT ARGUMENTS...

A step is any change that `psdb up --grow` makes: a renamed or replaced file, a rewritten member,
or a command to a server. Each is printed, so that the test notices a step that it does not know.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from pathlib import Path

import psutil

from psdb.cli import main
from psdb.directory import stored_addresses
from psdb.launch.cluster_setup import ClusterBootstrap
from psdb_world.real import RealDisk

CHANGES = ("addShard", "replSetInitiate", "replSetReconfig")


def run(count, arguments):
    supervisor, done = os.getpid(), []
    rename, move, command = RealDisk.rename, stored_addresses.move, ClusterBootstrap._command

    def step(name):
        if os.getpid() != supervisor:
            return
        done.append(name)
        print(f"step: {name}", flush=True)
        if len(done) == count:
            for child in psutil.Process().children(recursive=True):
                with contextlib.suppress(psutil.NoSuchProcess):
                    child.kill()
            os.kill(supervisor, signal.SIGKILL)

    def rename_step(disk, source, target):
        rename(disk, source, target)
        step(f"rename {Path(target).name}")

    async def move_step(dbpath, *others):
        await move(dbpath, *others)
        step(f"rewrite {Path(dbpath).name}")

    async def command_step(bootstrap, host, body, db="admin"):
        reply = await command(bootstrap, host, body, db)
        if (name := next(iter(body))) in CHANGES:
            step(name)
        return reply

    RealDisk.rename, stored_addresses.move = rename_step, move_step
    ClusterBootstrap._command = command_step
    return main(arguments)


if __name__ == "__main__":
    sys.exit(run(int(sys.argv[1]), sys.argv[2:]))
