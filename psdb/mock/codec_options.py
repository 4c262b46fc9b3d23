"""The counterpart of `mongomock.codec_options`. Its other names are those of PyMongo's module."""

from __future__ import annotations

from functools import partial

import bson.codec_options
from bson.codec_options import CodecOptions, TypeRegistry

__all__ = ["CodecOptions", "TypeRegistry", "is_supported"]
__getattr__ = partial(getattr, bson.codec_options)


def is_supported(_options: object) -> None:
    """Accept any options. Suites replace this function to get past mongomock's refusals."""
