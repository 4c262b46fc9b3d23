"""Passes exact BSON through PyMongo, whose codec would alter or reject some types."""

from __future__ import annotations

from typing import Any, Final

from bson.codec_options import CodecOptions
from bson.raw_bson import RawBSONDocument

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec

RAW_OPTIONS: Final[CodecOptions[Any]] = bson_codec.OPTIONS.with_options(
    document_class=RawBSONDocument
)


def raw_document(raw: bytes) -> RawBSONDocument:
    """Wrap BSON for a command. PyMongo inspects it, which must not fail on a date out of range."""
    return RawBSONDocument(raw, RAW_OPTIONS)


def encode_document(document: Document) -> RawBSONDocument:
    return raw_document(bson_codec.encode(document))
