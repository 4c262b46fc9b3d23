"""Runs `psdb` without the garbage collector and tells what it would have had to collect.

    python tests/support/garbage_probe.py FILE up --dbpath …

At SIGUSR2 it looks for cyclic garbage that arose since the start or the last signal, and writes a
line of JSON to FILE: how many objects of which type, the errors among them and where each one came
from, and the bytes of the strings that they keep. And where the servers still keep something about
databases and collections whose name begins with "vanished".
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


def _place(code: CodeType, line: int) -> str:
    return f"{os.path.relpath(code.co_filename, ROOT)}:{line} {code.co_qualname}"


def _came_from(error: BaseException) -> str:
    places = []
    trace = error.__traceback__
    while trace is not None:
        places.append(_place(trace.tb_frame.f_code, trace.tb_lineno))
        trace = trace.tb_next
    return f"{type(error).__name__} < {' < '.join(reversed(places))}"


def _text_bytes(found: list[Any]) -> int:
    """Return the bytes of long strings that these objects refer to, each counted once."""
    texts = {
        id(one): len(one)
        for thing in found
        for one in gc.get_referents(thing)
        if isinstance(one, bytes | str | bytearray) and len(one) > 4096
    }
    return sum(texts.values())


def _names_vanished(thing: Any) -> bool:
    if isinstance(thing, str):
        return VANISHED in thing
    if isinstance(thing, bytes):
        return VANISHED.encode() in thing
    if isinstance(thing, tuple):
        return any(map(_names_vanished, thing))
    return _names_vanished(getattr(thing, "ns", None) or ())


def _kept() -> dict[str, int]:
    """Count what containers of our objects and modules hold about what has vanished."""
    found: Counter[str] = Counter()
    gc.unfreeze()  # what a collection left was set apart
    for owner in gc.get_objects():
        module = owner.__name__ if isinstance(owner, ModuleType) else type(owner).__module__
        if not isinstance(module, str) or not module.startswith("psdb_"):
            continue
        fields = dict(getattr(owner, "__dict__", {}))
        fields |= {name: getattr(owner, name, None) for name in getattr(owner, "__slots__", ())}
        owned = owner.__name__ if isinstance(owner, ModuleType) else type(owner).__qualname__
        if _names_vanished(fields.get("ns")):
            found[owned] += 1
        for name, held in fields.items():
            if isinstance(held, dict | deque | list | WeakKeyDictionary | WeakValueDictionary):
                count = sum(map(_names_vanished, list(held)))
                if isinstance(held, dict):
                    count += sum(map(_names_vanished, held.values()))
                found[f"{owned}.{name}"] += count
    return {place: count for place, count in sorted(found.items()) if count}


def report() -> dict[str, Any]:
    """Collect, and tell what was found."""
    gc.unfreeze()
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)
    found, gc.garbage[:] = list(gc.garbage), []
    frames = [_place(one.f_code, one.f_lineno or 0) for one in found if isinstance(one, FrameType)]
    told = {
        "objects": len(found),
        "text_bytes": _text_bytes(found),
        "types": dict(Counter(type(one).__qualname__ for one in found).most_common()),
        "errors": dict(Counter(_came_from(e) for e in found if isinstance(e, BaseException))),
        "frames": dict(Counter(frames)),
        "functions": dict(Counter(
            _place(one.__code__, one.__code__.co_firstlineno)
            for one in found if isinstance(one, FunctionType)
        )),
        "coroutines": dict(Counter(
            one.cr_code.co_qualname for one in found if isinstance(one, CoroutineType)
        )),
    }  # fmt: skip
    del found, frames
    gc.unfreeze()  # the server sets apart what a collection leaves
    gc.collect()
    return told | {"kept": _kept()}


def main() -> int:
    """Run what the command line asks for."""
    sys.path.insert(0, str(ROOT))
    import uvloop

    out = Path(sys.argv[1])
    sys.argv = ["psdb", *sys.argv[2:]]
    run = uvloop.run

    def tell() -> None:
        line = json.dumps(report())
        with out.open("a", encoding="utf-8") as file:
            file.write(line + "\n")

    async def watched(work: Coroutine[Any, Any, Any]) -> Any:
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR2, tell)
        gc.disable()
        return await work

    uvloop.run = lambda work: run(watched(work))
    from psdb.cli import main as psdb

    return int(psdb(sys.argv[1:]))


if __name__ == "__main__":
    raise SystemExit(main())
