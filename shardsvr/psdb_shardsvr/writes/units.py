"""Size limits of a write unit, which bound event loop stalls and the length of a log line."""

from __future__ import annotations

from typing import Final

DOCUMENTS_MAX: Final = 256
BYTES_MAX: Final = 4 * 1024 * 1024
