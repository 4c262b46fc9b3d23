"""Optimistic concurrency control: a change applies only to what the page has shown.

A read gives the page a digest of its result, and the change sends it back. There are two kinds:

- A `version` identifies one document or definition. If it differs, the user has to look again.
- A `basis` identifies what a confirmation has listed. If it differs, the dialog asks again. Data
  that is written all the time would never pass, so the user may then choose to send no basis.
"""

from __future__ import annotations

import hashlib
from typing import Any

from psdb.dashboard.errors import OutdatedError
from psdb_base.documents.values import Document


def version_of(shown: Any) -> str:
    """Return the digest of bytes, or of a value whose `repr` is its whole content."""
    return hashlib.sha256(shown if isinstance(shown, bytes) else repr(shown).encode()).hexdigest()


def versioned(row: Document) -> Document:
    return row | {"version": version_of(row)}


def check_version(request: Document, current: Document | None, subject: str) -> None:
    """Compare the request's version, if it has one, with that of a `versioned` row."""
    if "version" in request and request["version"] != (current or {}).get("version"):
        event = "dropped" if current is None else "changed"
        raise OutdatedError(
            f"another client has {event} {subject} since it was shown, so nothing was done; "
            "close this dialog to see the current state",
            asks_again=False,
        )


def check_basis(request: Document, current: str) -> None:
    if request.get("basis", current) != current:
        raise OutdatedError(
            "Nothing was done, because another client has changed what you confirmed. "
            "Check the current state, and confirm again."
        )
