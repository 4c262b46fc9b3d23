"""How much one write unit takes, so that a long write holds neither the loop nor a log line up."""

from __future__ import annotations

from typing import Final

DOCUMENTS_MAX: Final = 256
BYTES_MAX: Final = 4 * 1024 * 1024
