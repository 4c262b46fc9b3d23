"""Key files in MongoDB's format, with which the servers of a cluster authenticate to each other.

A file contains one key, or a YAML list of two keys during key rotation.
"""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path
from typing import Final

from psdb.terminal.errors import CommandError
from psdb_base import libraries
from psdb_base.text_files import TextError, decode, read_text_file
from psdb_store.files.durable import replace_file
from psdb_world.platforms import system
from psdb_world.real import real_world

KEY_CHARACTERS_MIN: Final = 6
KEY_CHARACTERS_MAX: Final = 1024
_KEYS_MAX: Final = 2
_KEY_BYTES: Final = 48
_BASE64: Final = re.compile(r"[A-Za-z0-9+/=]*")
_BARE_KEY: Final = re.compile(r"[A-Za-z0-9+/= \t\n]*")


class KeyFileError(CommandError, ValueError):
    """A key file is unreadable, accessible to other users, or malformed."""


def read_keys(path: str) -> tuple[bytes, ...]:
    """Return the keys in a file. Raises KeyFileError if the file is unusable."""
    try:
        if system.has_open_permissions(path):
            raise _invalid(path, "its permissions are too open; run chmod 600 on it")
        text = read_text_file(path)
    except (OSError, TextError) as error:
        raise _invalid(path, str(error)) from None
    return _parse(path, text)


def _parse(path: str, text: str) -> tuple[bytes, ...]:
    # A bare key is the usual content, and the YAML parser would cost each server a megabyte.
    content = text.strip() if _BARE_KEY.fullmatch(text) else _parse_yaml(path, text)
    keys = content if type(content) is list else [content]
    if len(keys) > _KEYS_MAX:
        raise _invalid(path, f"it contains more than {_KEYS_MAX} keys")
    return tuple(_key(path, key) for key in keys)


def is_key(content: bytes) -> bool:
    """Return whether the content of a file is usable, whatever its permissions are."""
    try:
        _parse("", decode(content))
    except KeyFileError, TextError:
        return False
    return True


def _parse_yaml(path: str, text: str) -> object:
    text = text.replace("\t", " ")  # YAML forbids tabs
    try:
        return libraries.yaml.load(text, libraries.yaml.BaseLoader)
    except libraries.yaml.YAMLError:
        raise _invalid(path, "it is neither a key nor a list of keys") from None


def _key(path: str, text: object) -> bytes:
    if type(text) is not str or not text:
        raise _invalid(path, "it is neither a key nor a list of keys")
    key = "".join(text.split())
    if not _BASE64.fullmatch(key):
        raise _invalid(path, "a key contains non-base64 characters")
    if not KEY_CHARACTERS_MIN <= len(key) <= KEY_CHARACTERS_MAX:
        raise _invalid(
            path,
            f"a key has {len(key)} characters; expected {KEY_CHARACTERS_MIN} to "
            f"{KEY_CHARACTERS_MAX}",
        )
    return key.encode()


def _invalid(path: str, reason: str) -> KeyFileError:
    return KeyFileError(f"cannot use the key file {path}: {reason}")


def write_key(path: Path, secrets: Callable[[int], bytes]) -> None:
    """Durably create a key file with a random key, readable only by its owner."""
    replace_file(real_world().disk, str(path.absolute()), b64encode(secrets(_KEY_BYTES)) + b"\n")


def restrict_key(path: Path) -> None:
    """Make a generated key private again. Kubernetes opens a volume to a group at each mount.

    The file is replaced, because only its owner could change its mode.
    """
    if system.has_open_permissions(str(path)):
        replace_file(real_world().disk, str(path.absolute()), path.read_bytes())
