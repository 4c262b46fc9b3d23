"""Process 1 of a container, which forwards signals to the server and reaps orphans.

The orphans of `docker exec` become children of process 1. A server cannot wait for unknown children
without taking the exit codes of its own, so it runs as the child of this program. The program uses
only the standard library, which keeps it small.
"""

import os
import signal
import sys

_SIGNALS = ("SIGCHLD", "SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2")


def leave_process_one() -> None:
    """If this is process 1, continue in a child."""
    if os.getpid() != 1:
        return
    # Blocked signals stay pending during the exec, where process 1 would otherwise lose them.
    before = signal.pthread_sigmask(signal.SIG_BLOCK, _numbers())
    if child := os.fork():
        os.execv(sys.executable, [sys.executable, "-IS", __file__, str(child)])  # noqa: S606
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _numbers() -> list[int]:
    return [signal.Signals[name] for name in _SIGNALS]


def _supervise(child: int) -> int:
    while True:
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == child:
                code = os.waitstatus_to_exitcode(ended[1])
                return code if code >= 0 else 128 - code
        received = signal.sigwaitinfo(_numbers())
        # A positive code means the kernel: a child has ended, or a terminal has signaled us both.
        if received.si_code <= 0:
            os.kill(child, received.si_signo)


if __name__ == "__main__":
    sys.exit(_supervise(int(sys.argv[1])))
