"""The gateway to libraries that are slow to import, or that some platforms lack.

Each is imported when it is first named, as in `libraries.yaml.safe_load(…)`. NumPy has its own
gateway, `numpy_import`.
"""

from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, Final

__all__ = [
    "bson", "cramjam", "difflib", "google_crc32c", "metadata", "msvcrt", "obstore", "psutil",
    "pymongo", "python_calamine", "regex", "resource", "saslprep", "setproctitle", "termios",
    "tqdm", "uri_parser", "x509", "xlrd", "xlsxwriter", "yaml", "zstandard",
]  # fmt: skip
_PACKAGES: Final = {
    "metadata": "importlib.",
    "saslprep": "pymongo.",
    "uri_parser": "pymongo.",
    "x509": "cryptography.",
}

if TYPE_CHECKING:
    import difflib
    import msvcrt
    import resource
    import termios
    from importlib import metadata

    import bson
    import cramjam
    import google_crc32c
    import obstore
    import psutil
    import pymongo
    import python_calamine
    import regex
    import setproctitle
    import tqdm
    import xlrd
    import xlsxwriter
    import yaml
    import zstandard
    from cryptography import x509
    from pymongo import saslprep, uri_parser
else:

    def __getattr__(name: str) -> ModuleType:
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        module = globals()[name] = import_module(_PACKAGES.get(name, "") + name)
        return module
