"""The file that holds the key by which the servers of a cluster know each other, as MongoDB has it.

It holds one key, or a YAML list of two while one is exchanged for the other.
"""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path
from typing import Final

KEY_CHARACTERS_MIN: Final = 6
KEY_CHARACTERS_MAX: Final = 1024
_KEYS_MAX: Final = 2
_KEY_BYTES: Final = 48
_BASE64: Final = re.compile(r"[A-Za-z0-9+/=]*")


class KeyFileError(Exception):
    """The file cannot be read, others may read it, or it holds no such keys; it says which."""


def read_keys(path: str) -> tuple[bytes, ...]:
    """Return the keys of a file; KeyFileError where it has none that can be taken."""
    import yaml

    try:
        if Path(path).stat().st_mode & 0o077:
            raise _refused(path, "its permissions are too open: only its owner may have any")
        text = Path(path).read_text(encoding="utf-8").replace("\t", " ")  # YAML wants no tabs
        content = yaml.load(text, yaml.BaseLoader)  # noqa: S506 -- it makes texts and lists only
    except (OSError, UnicodeDecodeError) as error:
        raise _refused(path, str(error)) from None
    except yaml.YAMLError:
        raise _refused(path, "it is neither a key nor a list of keys") from None
    keys = content if type(content) is list else [content]
    if len(keys) > _KEYS_MAX:
        raise _refused(path, f"it holds more than {_KEYS_MAX} keys")
    return tuple(_key(path, key) for key in keys)


def _key(path: str, text: object) -> bytes:
    if type(text) is not str or not text:
        raise _refused(path, "it is neither a key nor a list of keys")
    key = "".join(text.split())
    if not _BASE64.fullmatch(key):
        raise _refused(path, "a key has characters that base64 has not")
    if not KEY_CHARACTERS_MIN <= len(key) <= KEY_CHARACTERS_MAX:
        raise _refused(
            path,
            f"a key has {len(key)} characters, not {KEY_CHARACTERS_MIN} to {KEY_CHARACTERS_MAX}",
        )
    return key.encode()


def _refused(path: str, why: str) -> KeyFileError:
    return KeyFileError(f"cannot take the key file {path}: {why}")


def write_key(path: Path, secrets: Callable[[int], bytes]) -> None:
    """Make a file with a key of the world's secrets; OSError where that fails."""
    fresh = path.with_name(f"{path.name}.new")
    fresh.unlink(missing_ok=True)
    fresh.touch(mode=0o600, exist_ok=False)
    fresh.write_text(b64encode(secrets(_KEY_BYTES)).decode() + "\n", encoding="utf-8")
    fresh.replace(path)
