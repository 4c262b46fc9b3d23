"""An S3 store that refuses, hangs, or is named wrongly."""

import socket
import threading
from contextlib import contextmanager
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from psdb.archive import stores

pytest.importorskip("obstore")
SECRET, TOKEN = "the-secret", "the-token"


@pytest.fixture
def bucket_at(monkeypatch):
    def bucket_at(endpoint):
        variables = {"ACCESS_KEY_ID": "k", "SECRET_ACCESS_KEY": SECRET, "SESSION_TOKEN": TOKEN}
        for name, value in (variables | {"ENDPOINT": endpoint}).items():
            monkeypatch.setenv(f"AWS_{name}", value)
        return stores.open_store("s3://bucket/prefix")

    return bucket_at


@contextmanager
def refusing(answer):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(403)
            self.end_headers()
            self.wfile.write(answer.encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.handle_request, daemon=True)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}"
        thread.join()


@pytest.mark.parametrize(
    ("answer", "cause"),
    [
        (f"<Error><Code>ExpiredToken</Code><Token-0>{TOKEN}</Token-0></Error>", "ExpiredToken"),
        ('<?xml version="1.0"?>\n<Error><Code>AccessDenied</Code></Error>', "AccessDenied"),
        (f"refused x-amz-security-token: {TOKEN}", "refused"),
    ],
)
def test_a_refusal_has_its_cause_and_no_secret(bucket_at, answer, cause):
    with refusing(answer) as endpoint, pytest.raises(OSError, match=cause) as refusal:
        bucket_at(endpoint).folders()
    assert TOKEN not in str(refusal.value)


def test_a_silent_store_is_given_up(bucket_at, monkeypatch):
    monkeypatch.setattr(stores, "_SILENCE", timedelta(milliseconds=50))
    with socket.create_server(("127.0.0.1", 0)) as silent:
        bucket = bucket_at(f"http://127.0.0.1:{silent.getsockname()[1]}")
        with pytest.raises(OSError, match="PUT"):
            bucket.create("history", "log", b"data")


def test_an_endpoint_without_a_scheme_is_explained(bucket_at):
    with pytest.raises(OSError, match="must begin with https://"):
        bucket_at("127.0.0.1:1").folders()
