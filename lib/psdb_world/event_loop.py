"""The choice of a server's event loop."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Coroutine
from typing import Any


def run_loop(work: Coroutine[Any, Any, int]) -> int:
    if sys.platform == "win32":  # uvloop does not support it
        return asyncio.run(work)
    import uvloop

    return int(uvloop.run(work))
