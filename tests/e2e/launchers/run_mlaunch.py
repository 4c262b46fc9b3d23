"""Runs `mlaunch ... --dir DIRECTORY`, unaffected by the machine's other processes.

`mlaunch` fails if any `mongod` exits while it reads the process list, and waits forever for a
server that the first process of a container does not reap.
"""

import ctypes
import sys

import psutil

PR_SET_CHILD_SUBREAPER = 36
_all_processes = psutil.process_iter


def servers_in(directory):
    """Return the running processes that have a file of the directory as an argument."""
    return [
        one
        for one in _all_processes(["cmdline"])
        if any(word.startswith(f"{directory}/") for word in one.info["cmdline"] or ())
    ]


if __name__ == "__main__":
    from mtools.mlaunch.mlaunch import main

    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    psutil.process_iter = lambda: servers_in(sys.argv[-1])
    main()
