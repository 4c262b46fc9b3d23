"""The JavaScript worker: reads requests from standard input and replies on standard output.

It writes `+` when it is ready. A request is a length (4 bytes) and a session id (8 bytes), both
little-endian, followed by UTF-8 text. The text is passed to the dispatcher defined in `prelude.js`,
and the reply is a length and text. A new session id gets a fresh context, so a script never sees
the state of another operation.

The parent process enforces timeouts by killing this one. Memory limits are enforced here.
"""

from __future__ import annotations

import decimal
import hashlib
import os
import sys
import threading
import time
from pathlib import Path
from typing import Any, BinaryIO, Final

sys.path.append(sys.argv[2])  # the directory in which the server found QuickJS

import quickjs

STACK_BYTES: Final = 88 * 1024 * 1024
"""Room for the 51,000 nested calls that MongoDB allows. Only the pages in use take memory."""
THREAD_STACK_BYTES: Final = STACK_BYTES + 8 * 1024 * 1024
SYSTEM_BYTES: Final = 512 * 1024 * 1024
PARENT_CHECK_SECONDS: Final = 1.0


def _limit_process(heap_bytes: int) -> None:
    try:
        import resource
    except ImportError:
        return
    size = heap_bytes * 2 + THREAD_STACK_BYTES + SYSTEM_BYTES
    for name, value in (("RLIMIT_CORE", 0), ("RLIMIT_AS", size), ("RLIMIT_FSIZE", 0)):
        try:
            resource.setrlimit(getattr(resource, name), (value, value))
        except AttributeError, OSError, ValueError:
            continue


def _exit_with_parent(parent: int) -> None:
    """Exit when the parent process does, even in the middle of a script that never returns."""
    while os.getppid() == parent:
        time.sleep(PARENT_CHECK_SECONDS)
    os._exit(1)


def _md5(text: str) -> str:
    digest = hashlib.md5(text.encode("utf-8", "replace"), usedforsecurity=False)
    return digest.hexdigest()


def _decimal(text: str) -> str:
    """Return the standard spelling of the nearest Decimal128."""
    context = decimal.Context(prec=34, Emin=-6143, Emax=6144, clamp=1, traps=[])
    return str(context.create_decimal(text))


def _make_dispatcher(prelude: str, heap_bytes: int) -> Any:
    context = quickjs.Context()
    context.set_memory_limit(heap_bytes)
    context.set_max_stack_size(STACK_BYTES)
    context.add_callable("__sleep", lambda milliseconds: time.sleep(max(milliseconds, 0) / 1000))
    context.add_callable("__md5", _md5)
    context.add_callable("__decimal", _decimal)
    return context.eval(prelude)


def _read(stream: BinaryIO, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise EOFError
    return data


def _serve(heap_bytes: int) -> None:
    prelude = (Path(__file__).parent / "prelude.js").read_text(encoding="utf-8")
    source, sink = sys.stdin.buffer, sys.stdout.buffer
    session, dispatch = b"", None
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)  # the server reads only the errors of startup
    sink.write(b"+")
    sink.flush()
    while True:
        size = int.from_bytes(_read(source, 4), "little")
        requested = _read(source, 8)
        text = _read(source, size).decode()
        try:
            if requested != session or dispatch is None:
                dispatch = None  # free the old context first
                dispatch = _make_dispatcher(prelude, heap_bytes)
                session = requested
            answer = dispatch(text)
        except quickjs.JSException as error:
            # The dispatcher itself failed: it ran out of memory or stack too.
            dispatch = None
            answer = "!" + str(error).partition("\n")[0]
        data = answer.encode("utf-8", "replace")
        sink.write(len(data).to_bytes(4, "little") + data)
        sink.flush()


def _serve_until_closed(heap_bytes: int) -> None:
    try:
        _serve(heap_bytes)
    except EOFError, BrokenPipeError:
        os._exit(0)


def _main() -> None:
    heap_bytes = int(sys.argv[1])
    _limit_process(heap_bytes)
    threading.Thread(target=_exit_with_parent, args=(os.getppid(),), daemon=True).start()
    threading.stack_size(THREAD_STACK_BYTES)  # that of the main thread cannot be chosen
    thread = threading.Thread(target=_serve_until_closed, args=(heap_bytes,))
    thread.start()
    thread.join()


_main()
