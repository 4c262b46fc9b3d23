"""NumPy, loaded with one BLAS thread. Import this module on first use: it takes about 0.1 s.

A server is one event loop that forks, so a thread pool would only cost memory, and its summation
order would make results depend on the number of cores.
"""

import os

# The BLAS libraries read these variables once, when NumPy loads them.
_THREAD_LIMITS = ("OPENBLAS_NUM_THREADS", "VECLIB_MAXIMUM_THREADS", "MKL_NUM_THREADS")
_saved = {name: os.environ.get(name) for name in _THREAD_LIMITS}
os.environ.update(dict.fromkeys(_THREAD_LIMITS, "1"))
try:
    import numpy as np
finally:
    for _name, _value in _saved.items():
        if _value is None:
            del os.environ[_name]
        else:
            os.environ[_name] = _value

__all__ = ["np"]
