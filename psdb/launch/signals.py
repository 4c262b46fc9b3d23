"""The signals that trigger a clean shutdown."""

from __future__ import annotations

import signal


def stop_signals() -> list[signal.Signals]:
    """Return the signals to handle. SIGHUP is left out if it is ignored, as under `nohup`.

    The others are handled even if ignored, because shells start background jobs that way.
    """
    signals = [signal.SIGTERM, signal.SIGINT, signal.SIGQUIT]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signals.append(signal.SIGHUP)
    return signals
