"""Whether NumPy runs on this machine, and loading it if it does.

Since version 2.4, NumPy's wheels need a CPU with x86-64-v2. On an older CPU the import either
raises an exception or kills the process with SIGILL, so there it is tried in a child process first.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from contextlib import suppress
from functools import cache
from typing import Final, NoReturn

from psdb_base.scheduling.pausing import off_loop

_THREAD_LIMITS: Final = ("OPENBLAS_NUM_THREADS", "VECLIB_MAXIMUM_THREADS", "MKL_NUM_THREADS")
_X86_64_V2: Final = sum(1 << bit for bit in (0, 9, 13, 19, 20, 23))
"""SSE3, SSSE3, CMPXCHG16B, SSE4.1, SSE4.2 and POPCNT in the register ECX of CPUID leaf 1."""
_TRIAL_SECONDS_MAX: Final = 60
_IMPORTING: Final = threading.Lock()
"""A request that cannot pause may import NumPy on the event loop while the thread does."""


def has_numpy() -> bool:
    """Return whether NumPy is usable. The first call pauses for its import of about 0.1 s."""
    return numpy_problem() is None


@cache
def numpy_problem() -> str | None:
    """Import NumPy, or return the reason why it cannot run."""
    if _lacks_instructions():
        return "its build needs instructions that this CPU lacks"
    try:
        (off_loop("import", _import) or _import)()
    except (ImportError, RuntimeError) as error:
        return " ".join(str(error).split())
    return None


def _import() -> None:
    """Import NumPy with one BLAS thread.

    A server is one event loop that forks, so a thread pool would only cost memory, and its
    summation order would make results depend on the number of cores.
    """
    with _IMPORTING:
        saved = {name: os.environ[name] for name in _THREAD_LIMITS if name in os.environ}
        os.environ.update(dict.fromkeys(_THREAD_LIMITS, "1"))  # read once, when BLAS is loaded
        try:
            import numpy  # noqa: F401
        finally:
            for name in _THREAD_LIMITS:
                del os.environ[name]
            os.environ.update(saved)


@cache  # a second trial could fork while the thread holds the locks of its import
def _lacks_instructions() -> bool:
    return "numpy" not in sys.modules and _may_be_old_cpu() and not _survives_import()


def _may_be_old_cpu() -> bool:
    if sys.platform != "linux" or os.uname().machine != "x86_64":
        return False
    import ctypes

    # Unlike /proc/cpuinfo, glibc also knows the features of an emulated CPU.
    features_of = getattr(ctypes.CDLL(None), "__x86_get_cpuid_feature_leaf", None)
    if features_of is None:  # musl, or glibc before 2.33
        return True
    features_of.restype = ctypes.POINTER(ctypes.c_uint)
    return bool(~features_of(0)[2] & _X86_64_V2)


def _survives_import() -> bool:
    # A fork, because a new program would leave an emulator and run on the host's CPU. The result
    # comes through a pipe, because a process that ignores SIGCHLD gets no exit status.
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb") as result:
        with os.fdopen(writer, "wb"):
            if not (pid := os.fork()):
                _try_import(writer)
        survived = bool(result.read(1))
    with suppress(ChildProcessError):
        os.waitpid(pid, 0)
    return survived


def _try_import(writer: int) -> NoReturn:
    import resource

    try:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
        signal.alarm(_TRIAL_SECONDS_MAX)
        with suppress(Exception):  # the parent can safely get it too
            _import()
        os.write(writer, b"+")
    finally:
        os._exit(0)
