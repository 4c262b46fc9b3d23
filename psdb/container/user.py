"""Privilege dropping: servers do not run as root, even if root owns the mounted volume."""

from __future__ import annotations

import argparse
import os
import pwd
from contextlib import suppress
from pathlib import Path
from typing import Final

from psdb.cli.options import shape_of
from psdb.launch import data_directory

NAME: Final = "psdb"
_READERS: Final = frozenset({"backup", "journal", "--dry-run"})
"""The arguments that identify a tool which promises to change nothing in a data directory."""


def become_for_server(options: argparse.Namespace) -> None:
    """Make the image's user the owner of a server's directory, and switch to that user.

    Raises like `data_directory.require_whole`, before any change, if the server would refuse it.
    """
    if (user := _image_user()) is None:
        return
    if options.command != "router":
        directory = Path(options.dbpath)
        directory.mkdir(parents=True, exist_ok=True)
        if foreign := _foreign_paths(directory, user):
            if options.repair or options.shutdown:
                data_directory.check_readable(directory)
            else:
                data_directory.require_whole(directory, _kind(options))
            _take(foreign, user)
    _switch_to(user)


def become_for_tool(arguments: list[str], directory: Path) -> None:
    """Do the same for a tool, but leave a directory that the tool refuses or only reads."""
    if (user := _image_user()) is None:
        return
    if _READERS.isdisjoint(arguments):
        with suppress(data_directory.DirectoryError):  # the tool reports it, if it uses the path
            data_directory.check_readable(directory)
            directory.mkdir(parents=True, exist_ok=True)
            _take(_foreign_paths(directory, user), user)
    if not _foreign_paths(directory, user):  # otherwise only root may be able to read it
        _switch_to(user)


def _image_user() -> pwd.struct_passwd | None:
    """Return the user to switch to, or None unless this process is root in the image."""
    if os.geteuid() != 0:
        return None
    return next((entry for entry in pwd.getpwall() if entry.pw_name == NAME), None)


def _kind(options: argparse.Namespace) -> data_directory.Kind:
    if options.command != "up":
        return "server"
    return "one process" if shape_of(options).is_one_process else "processes"


def _foreign_paths(directory: Path, user: pwd.struct_passwd) -> list[Path]:
    paths = (directory, *directory.rglob("*")) if directory.is_dir() else ()
    return [path for path in paths if path.lstat().st_uid != user.pw_uid]


def _take(paths: list[Path], user: pwd.struct_passwd) -> None:
    for path in paths:
        os.chown(path, user.pw_uid, user.pw_gid, follow_symlinks=False)


def _switch_to(user: pwd.struct_passwd) -> None:
    os.initgroups(user.pw_name, user.pw_gid)
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    os.environ["HOME"] = user.pw_dir
