"""The system calls that differ between POSIX and Windows.

`system` is the module for this platform. Both modules define the same functions: `posix.py`
documents them, and `windows.py` notes where its behavior differs.
"""

import sys

if sys.platform == "win32":
    from psdb_world.platforms import windows as system
else:
    from psdb_world.platforms import posix as system

__all__ = ["system"]
