"""Memory leak probe: runs `psdb` with the garbage collector off and reports cyclic garbage.

    python tests/support/garbage_probe.py FILE up --dbpath …

On SIGUSR2 it appends a JSON line to FILE about the garbage created since the previous signal:
object counts by type, the exceptions among them with their tracebacks, and the size of the strings
they hold. The line also lists the containers that still refer to a database or collection whose
name contains "vanished".
"""

from __future__ import annotations

import asyncio
import gc
import json
import os
import signal
import sys
from collections import Counter, deque
from collections.abc import Coroutine
from pathlib import Path
from types import CodeType, CoroutineType, FrameType, FunctionType, ModuleType
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakValueDictionary

ROOT: Final = Path(__file__).resolve().parents[2]
VANISHED: Final = "vanished"


def _location(code: CodeType, line: int) -> str:
    return f"{os.path.relpath(code.co_filename, ROOT)}:{line} {code.co_qualname}"


def _traceback_of(error: BaseException) -> str:
    places = []
    trace = error.__traceback__
    while trace is not None:
        places.append(_location(trace.tb_frame.f_code, trace.tb_lineno))
        trace = trace.tb_next
    return f"{type(error).__name__} < {' < '.join(reversed(places))}"


def _text_bytes(found: list[Any]) -> int:
    """Return the total size of the distinct long strings that these objects refer to."""
    texts = {
        id(one): len(one)
        for item in found
        for one in gc.get_referents(item)
        if isinstance(one, bytes | str | bytearray) and len(one) > 4096
    }
    return sum(texts.values())


def _names_vanished(item: Any) -> bool:
    if isinstance(item, str):
        return VANISHED in item
    if isinstance(item, bytes):
        return VANISHED.encode() in item
    if isinstance(item, tuple):
        return any(map(_names_vanished, item))
    return _names_vanished(getattr(item, "ns", None) or ())


def _kept() -> dict[str, int]:
    """Count the references to dropped namespaces in PSDB's objects and modules, by attribute."""
    found: Counter[str] = Counter()
    gc.unfreeze()  # the server freezes the survivors of a collection
    for owner in gc.get_objects():
        module = owner.__name__ if isinstance(owner, ModuleType) else type(owner).__module__
        if not isinstance(module, str) or not module.startswith("psdb_"):
            continue
        fields = dict(getattr(owner, "__dict__", {}))
        fields |= {name: getattr(owner, name, None) for name in getattr(owner, "__slots__", ())}
        owner_name = owner.__name__ if isinstance(owner, ModuleType) else type(owner).__qualname__
        if _names_vanished(fields.get("ns")):
            found[owner_name] += 1
        for name, held in fields.items():
            if isinstance(held, dict | deque | list | WeakKeyDictionary | WeakValueDictionary):
                count = sum(map(_names_vanished, list(held)))
                if isinstance(held, dict):
                    count += sum(map(_names_vanished, held.values()))
                found[f"{owner_name}.{name}"] += count
    return {place: count for place, count in sorted(found.items()) if count}


def report() -> dict[str, Any]:
    """Run a collection and describe the garbage."""
    gc.unfreeze()
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)
    found, gc.garbage[:] = list(gc.garbage), []
    frames = [
        _location(one.f_code, one.f_lineno or 0) for one in found if isinstance(one, FrameType)
    ]
    summary = {
        "objects": len(found),
        "text_bytes": _text_bytes(found),
        "types": dict(Counter(type(one).__qualname__ for one in found).most_common()),
        "errors": dict(Counter(_traceback_of(e) for e in found if isinstance(e, BaseException))),
        "frames": dict(Counter(frames)),
        "functions": dict(Counter(
            _location(one.__code__, one.__code__.co_firstlineno)
            for one in found if isinstance(one, FunctionType)
        )),
        "coroutines": dict(Counter(
            one.cr_code.co_qualname for one in found if isinstance(one, CoroutineType)
        )),
    }  # fmt: skip
    del found, frames
    gc.unfreeze()  # the server freezes the survivors of a collection
    gc.collect()
    return summary | {"kept": _kept()}


def main() -> int:
    sys.path.insert(0, str(ROOT))
    import uvloop

    out = Path(sys.argv[1])
    sys.argv = ["psdb", *sys.argv[2:]]
    run = uvloop.run

    def write_report() -> None:
        line = json.dumps(report())
        with out.open("a", encoding="utf-8") as file:
            file.write(line + "\n")

    async def watched(work: Coroutine[Any, Any, Any]) -> Any:
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR2, write_report)
        gc.disable()
        return await work

    uvloop.run = lambda work: run(watched(work))
    from psdb.cli import main as psdb

    return int(psdb(sys.argv[1:]))


if __name__ == "__main__":
    raise SystemExit(main())
