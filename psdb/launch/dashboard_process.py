"""The child process of `psdb up --dashboard`.

The dashboard runs in its own process so that it does not slow down the servers. It exits when its
stdin closes, so it cannot outlive its parent.
"""

from __future__ import annotations

import argparse
import asyncio
import sys


async def serve_until(stopped: asyncio.Event, options: argparse.Namespace, uri: str) -> None:
    """Wait until `stopped` is set, running a dashboard for `uri` meanwhile if one is requested."""
    if getattr(options, "dashboard", None) is None:
        await stopped.wait()
        return
    arguments = ["-P", "-m", "psdb", "dashboard", uri, "--supervised"]
    if options.dashboard:
        arguments += ["--port", str(options.dashboard)]
    if options.dashboardWrites:
        arguments += ["--allowWrites"]
    if options.tlsMode not in (None, "allowTLS", "disabled"):
        arguments += ["--tls", "--tlsAllowInvalidHostnames"]  # it connects by IP address
        flags = ["tlsCAFile"]
        if not options.tlsAllowConnectionsWithoutCertificates:  # visitors then need the token
            flags += ["tlsCertificateKeyFile", "tlsCertificateKeyFilePassword"]
        for flag in flags:
            if getattr(options, flag):
                arguments += [f"--{flag}={getattr(options, flag)}"]
    process = await asyncio.create_subprocess_exec(
        sys.executable, *arguments, stdin=asyncio.subprocess.PIPE
    )
    await stopped.wait()
    if process.stdin is not None:
        process.stdin.close()
    await process.wait()
