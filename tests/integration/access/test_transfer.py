"""Import and export with the least privileges."""

from __future__ import annotations

import pytest

from integration.access.conftest import create_user, deployments
from support.export_kit import psdb

guarded = deployments("up")


@pytest.mark.long
def test_users_who_may_only_read_or_only_insert(guarded, root, tmp_path):
    create_user(root, "reader", {"tools.things": "find"})
    create_user(root, "writer", {"tools.things": "insert"})

    def run(user, tool, *flags, stdin=""):
        login = "-u", user, "-p", "p", "--authenticationDatabase", "admin"
        return psdb(guarded, tool, "-c", "things", *login, *flags, stdin=stdin)

    assert "does not exist" in run("reader", "export").stderr
    done = run("writer", "import", stdin="_id,n\n1,2\n")
    assert (done.returncode, "stored types are not kept" in done.stderr) == (0, True)
    assert run("reader", "export").stdout == '{"_id":1,"n":2}\n'
    assert run("reader", "export", "-o", str(tmp_path / "things.xlsx")).returncode == 0
