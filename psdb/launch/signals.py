"""Which signals end PSDB cleanly."""

from __future__ import annotations

import signal


def stop_signals() -> list[signal.Signals]:
    """Return the signals that end a server cleanly; `nohup` takes the terminal's end off them.

    The others count also where they were ignored before: shells start jobs in the background so.
    """
    known = [signal.SIGTERM, signal.SIGINT, signal.SIGQUIT]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        known.append(signal.SIGHUP)
    return known
