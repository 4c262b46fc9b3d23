"""Privilege dropping: servers do not run as root, even if root owns the mounted volume.

The image has two users: `mongodb`, as in MongoDB's image, and `psdb`. A program runs as `psdb` if
that user owns files in its volume, so that `--user psdb` can still open them. Otherwise it runs as
`mongodb`.
"""

from __future__ import annotations

import argparse
import os
import pwd
import shlex
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from psdb.directory import cluster_file, data_directory
from psdb.launch.options.parsing import shape_of
from psdb.terminal.errors import UsageError
from psdb.terminal.messages import print_error

NAMES: Final = ("mongodb", "psdb")
_READERS: Final = frozenset({"backup", "journal", "undo", "--dry-run"})
"""The arguments that identify a tool which promises to change nothing in a data directory."""


class User(NamedTuple):
    uid: int
    gid: int

    @classmethod
    def owner_of(cls, path: Path) -> User:
        """Return the owner of a path, or of the directory in which it will be created."""
        status = _existing(path).stat()
        return cls(status.st_uid, status.st_gid)

    def can_use(self, path: Path, access: int) -> bool:
        """Return whether the modes of a path and of its parents allow an access."""
        return self._may(path, access) and all(self._may(one, os.X_OK) for one in path.parents)

    def _may(self, path: Path, access: int) -> bool:
        try:
            status = path.stat()
        except OSError:
            return True
        shift = 6 if status.st_uid == self.uid else 3 if status.st_gid == self.gid else 0
        return status.st_mode >> shift & access == access


def become_for_server(options: argparse.Namespace) -> None:
    """Make one of the image's users the owner of a server's directory, and switch to that user.

    Raises like `data_directory.require_whole`, before any change, if the server would refuse it,
    or UsageError if the user could not read one of the server's files.
    """
    if not _image_users():
        return
    volume: list[Path] = []
    if options.command != "router":
        Path(options.dbpath).mkdir(parents=True, exist_ok=True)
        volume = _tree(Path(options.dbpath))
    closed = [User.owner_of(one) for one in volume if one.is_dir() and not os.access(one, os.X_OK)]
    if owner := next((one for one in closed if one.uid), None):
        # A root without CAP_DAC_OVERRIDE, or on NFS, can neither verify nor take over such data.
        _switch_to(owner)
        return
    user = _user_of(volume)
    for path in _server_files(options):
        if path not in volume and not user.can_use(path, os.R_OK):
            remedy = shlex.join(["chown", f"{user.uid}:{user.gid}", str(path)])
            raise UsageError(
                f"the server runs as UID {user.uid}, which cannot read {path}. Run `{remedy}`, or "
                "its equivalent on the host, and let that user enter the file's directory"
            )
    if _foreign(volume, user):
        if options.repair or options.shutdown or cluster_file.is_unfinished(volume[0]):
            data_directory.check_readable(volume[0])
        else:
            data_directory.require_whole(volume[0], _kind(options))
    _switch_to(_take(volume, user))


def become_for_tool(arguments: list[str], directory: Path | None, output: Path | None) -> None:
    """Do the same for a tool, but leave a directory that the tool refuses or only reads.

    A tool with an output runs as the owner of that place. The process stays root if the user could
    not read the input.
    """
    if not _image_users():
        return
    volume = _tree(directory) if directory else []
    user = User.owner_of(output) if output else _user_of(volume)
    if directory and not output and _READERS.isdisjoint(arguments):
        with suppress(data_directory.DirectoryError):  # the tool reports it
            data_directory.check_readable(directory)
            directory.mkdir(parents=True, exist_ok=True)
            user = _take(_tree(directory), user)
    can_read = all(user.can_use(path, os.R_OK) for path in _named_files(arguments))
    if user.uid and not _foreign(volume, user) and can_read:
        _switch_to(user)


def recipient(tool: str, output: Path) -> User:
    """Return who should own a tool's output.

    Restored data must not stay with root, because a server that starts with `--user psdb` cannot
    take it over. Docker creates a missing directory of a bind mount as root.
    """
    owner, users = User.owner_of(output), _image_users()
    return users[NAMES.index("psdb")] if tool == "restore" and users and not owner.uid else owner


def hand_over(output: Path, owner: User) -> None:
    """Give the files that a tool has written as root to their intended owner, if possible."""

    def give(name: str | Path, parent: int | None = None) -> None:
        status = os.lstat(name, dir_fd=parent)
        # The owner of the directory could have linked any of root's files into it.
        if not status.st_uid and (stat.S_ISDIR(status.st_mode) or status.st_nlink == 1):
            os.chown(name, *owner, dir_fd=parent, follow_symlinks=False)

    with suppress(OSError):
        for _, directories, files, parent in os.fwalk(output, topdown=False):
            for name in directories + files:
                give(name, parent)
        give(output)


def _image_users() -> list[User]:
    """Return the users to choose from. There are none unless this process is root in the image."""
    known = {entry.pw_name: User(entry.pw_uid, entry.pw_gid) for entry in pwd.getpwall()}
    is_root_of_image = os.geteuid() == 0 and known.keys() >= set(NAMES)
    return [known[name] for name in NAMES] if is_root_of_image else []


def _user_of(volume: list[Path]) -> User:
    users = _image_users()
    owners = {path.lstat().st_uid for path in volume[1:]}  # the image's own directory is psdb's
    return users[-1] if users[-1].uid in owners else users[0]


def _server_files(options: argparse.Namespace) -> list[Path]:
    """Return the configuration file, the key file and the certificates of a server."""
    names = (name for name in vars(options) if name == "config" or name.endswith("File"))
    return [Path(path).resolve() for name in names if (path := getattr(options, name))]


def _named_files(values: Iterable[str]) -> Iterator[Path]:
    """Yield what arguments and `*_FILE` variables name, with the entries of directories."""
    variables = [value for name, value in os.environ.items() if name.endswith("_FILE")]
    for value in (*values, *variables):
        if value:
            with suppress(OSError):  # most values are no paths
                path = Path(value.partition("=")[2] or value).resolve(strict=True)
                yield path
                yield from path.iterdir()


def _existing(path: Path) -> Path:
    return next(filter(os.path.exists, (path, *path.absolute().parents)))


def _tree(directory: Path) -> list[Path]:
    directory = directory.resolve()
    return [directory, *directory.rglob("*")] if directory.is_dir() else []


def _kind(options: argparse.Namespace) -> data_directory.Kind:
    if options.command != "up":
        return "server"
    grows = options.grow and data_directory.contains(Path(options.dbpath), "one process")
    return "one process" if grows or shape_of(options).is_one_process else "processes"


def _foreign(paths: list[Path], user: User) -> list[Path]:
    return [path for path in paths if path.lstat().st_uid != user.uid]


def _take(volume: list[Path], user: User) -> User:
    """Give a volume to a user, and return who can write to it. It may forbid `chown`."""
    # A root without CAP_DAC_OVERRIDE cannot enter a directory that it has given away.
    for path in reversed(_foreign(volume, user)):
        with suppress(OSError):
            os.chown(path, *user, follow_symlinks=False)
    if not volume or (owner := User.owner_of(volume[0])).uid == user.uid:
        return user
    own = [path for path in volume if path.name != "lost+found"]
    if all(user.can_use(path, os.W_OK) for path in _foreign(own, user)):
        return user
    print_error(f"cannot change the owner of {volume[0]}; running as its owner, UID {owner.uid}")
    return owner


def _switch_to(user: User) -> None:
    for descriptor in (1, 2):  # scripts open them again, as /dev/stdout and /dev/stderr
        with suppress(OSError):
            if stat.S_ISFIFO(os.fstat(descriptor).st_mode):
                os.fchown(descriptor, user.uid, -1)
    try:
        entry = pwd.getpwuid(user.uid)
    except KeyError:
        os.setgroups([])
    else:
        os.initgroups(entry.pw_name, user.gid)
        os.environ["HOME"] = entry.pw_dir
    os.setgid(user.gid)
    os.setuid(user.uid)
