"""API calls that list, upload, download and delete the files of a GridFS bucket."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import BinaryIO, Final

from bson.datetime_ms import DatetimeMS
from gridfs import GridFSBucket
from gridfs.errors import CorruptGridFile, NoFile
from pymongo.errors import PyMongoError

from psdb.dashboard import changes
from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.editing import document_key, id_of
from psdb.dashboard.data.queries import Query, database_of, new_name, required_text
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session
from psdb.dashboard.versions import check_version, version_of
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec

_PAGE_FILES: Final = 50
_METADATA_CHARACTERS: Final = 300
_GONE: Final = "the file no longer exists"


def _bucket(session: Session, request: Document) -> GridFSBucket:
    return GridFSBucket(database_of(session, request), required_text(request, "bucket"))


def list_files(session: Session, request: Document) -> Document:
    """Return one page of the files whose names contain `search`."""
    files = database_of(session, request)[f"{required_text(request, 'bucket')}.files"]
    search, skip = str(request.get("search") or ""), max(0, int(request.get("skip") or 0))
    condition = {"filename": {"$regex": re.escape(search), "$options": "i"}} if search else {}
    query = Query(files, condition, {"filename": 1, "uploadDate": 1}, {}, None)
    rows = map(bson_codec.decode, query.results(skip, _PAGE_FILES))
    return {
        "files": list(map(_file_row, rows)),
        "count": query.count(),
        "skip": skip,
        "size": _PAGE_FILES,
    }


def _file_row(file: Document) -> Document:
    length, uploaded = file.get("length"), file.get("uploadDate")
    metadata = format_value(file["metadata"]) if "metadata" in file else ""
    return {
        "key": document_key(file),
        "version": version_of(bson_codec.encode(file)),
        "name": str(file.get("filename") or format_value(file["_id"])),
        "bytes": length if isinstance(length, int) else None,
        "uploaded": int(uploaded) if type(uploaded) is DatetimeMS else None,
        "metadata": metadata[:_METADATA_CHARACTERS] + "…" * (len(metadata) > _METADATA_CHARACTERS),
    }


def upload(session: Session, request: Document, file: BinaryIO) -> Document:
    """Store a file. An existing one of the same name remains, as an earlier revision."""
    metadata = {"contentType": request["type"]} if request.get("type") else None
    name = required_text(request, "name")
    new_name(request, "bucket")
    stream = _bucket(session, request).open_upload_stream(name, metadata=metadata)
    try:
        stream.write(file)
        stream.close()
    except PyMongoError:
        with suppress(PyMongoError):
            stream.abort()  # removes the chunks that were written
        raise
    return {"bytes": stream.length}


def download(session: Session, request: Document, out: BinaryIO) -> None:
    try:
        _bucket(session, request).download_to_stream(id_of(request), out)
    except NoFile:
        raise BadRequestError(_GONE) from None
    except CorruptGridFile as error:
        raise BadRequestError(f"the file is damaged: {error}") from None


def delete(session: Session, request: Document) -> Document:
    files = database_of(session, request)[f"{required_text(request, 'bucket')}.files"]
    for raw in Query(files, {"_id": {"$eq": id_of(request)}}, {}, {}, None).results():
        check_version(request, _file_row(bson_codec.decode(raw)), "the file")
    try:
        _bucket(session, request).delete(id_of(request))
    except NoFile:
        raise BadRequestError(_GONE) from None
    return {}


def drop_bucket(session: Session, request: Document) -> Document:
    database, bucket = database_of(session, request), required_text(request, "bucket")
    with changes.reporting() as made:
        for name in (f"{bucket}.files", f"{bucket}.chunks"):
            database.drop_collection(name)
            made.append(f"The collection {name} was dropped.")
    return {}
