"""The notation for the users of a test deployment."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

type User = str | Mapping[str, Any]
"""Text in `NOTATION`, or a mapping with `user`, `pwd`, `roles` and optionally `db`."""
NOTATION: Final = "[DB/]NAME:PASSWORD:ROLE[@DB],…"
_TEXT: Final = re.compile(r"(?:([^/:]+)/)?([^:]+):(.+):([^:]*)")


def parse(user: User) -> dict[str, Any]:
    """Return a user's `db`, `user`, `pwd` and `roles`. Raises ValueError, without the password."""
    if not isinstance(user, str):
        if user.keys() - {"db"} != {"user", "pwd", "roles"}:
            raise ValueError("a user must have the keys user, pwd and roles, and may have db")
        return {"db": "admin", **user}
    if not (parts := _TEXT.fullmatch(user)):
        raise ValueError(f"a user must have the form {NOTATION}")
    db, name, password, listed = parts.groups("admin")
    named = (role.strip().partition("@") for role in listed.split(",") if role.strip())
    roles = [{"role": role, "db": scope} if scope else role for role, _, scope in named]
    return {"db": db, "user": name, "pwd": password, "roles": roles}
