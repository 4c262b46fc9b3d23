"""A driver for `psdb sync`, and a comparison of two databases that shares no code with it."""

from __future__ import annotations

import contextlib
import io
import json

from bson import CodecOptions, json_util
from bson.raw_bson import RawBSONDocument

from psdb.cli import main
from support.forking import start_psdb
from support.waiting import wait_until

RAW = CodecOptions(document_class=RawBSONDocument)


class Sync:
    """One sync, with its state in a directory."""

    def __init__(self, directory, source_uri, target_uri, *options):
        self.directory = directory
        self.arguments = ["--from", source_uri, "--to", target_uri, *options]
        self.output = directory.with_suffix(".out")
        self.process = None

    def run(self, *arguments):
        """Run an action in this process. Return its exit code and output."""
        output = io.StringIO()
        with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
            code = main(["sync", *arguments, "--state", str(self.directory)])
        return code, output.getvalue()

    def succeed(self, *arguments):
        code, output = self.run(*arguments)
        assert code == 0, output
        return output

    def start(self, *arguments):
        """Start the tool in the background: a new sync by default."""
        command = ["sync", *(arguments or self.arguments), "--state", str(self.directory)]
        self.process = start_psdb(command, self.output, self.output)

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def wait_for(self, condition):
        """Wait until a condition holds for the result of `status --json`."""

        def holds():
            assert self.process.poll() is None, f"the sync has exited: {self.output.read_text()}"
            code, output = self.run("status", "--json")
            return code == 0 and condition(json.loads(output))

        wait_until(holds, interval=0.05, strict=True)

    def follow(self):
        """Start a new sync, and wait until the initial copy is complete."""
        self.start()
        self.wait_for(lambda status: status["phase"] == "following")

    def copy_and_stop(self):
        """Complete the initial copy. Later changes reach the target only with the commit."""
        self.follow()
        self.kill()

    def commit(self, *options):
        """Commit, and check that `verify` agrees."""
        is_secured = "@" in self.arguments[1]  # such a source has the user root
        output = self.succeed("commit", *(options or ["--allowLateWrites"] * is_secured))
        assert self.succeed("verify").endswith("\nequal\n")
        return output


def snapshot(database):
    """Return the options, indexes and documents of a database as comparable values."""
    found = {}
    for row in database.list_collections():
        name, options = row["name"], row["options"]
        if name.startswith("system.") and name != "system.js":
            continue
        for option, default in (("validationLevel", "strict"), ("validationAction", "error")):
            options.setdefault(option, default)
        if options.get("max") == 2**31 - 1:
            del options["max"]
        options.get("collation", {}).pop("version", None)  # that of the server's ICU library
        found[name] = {"options": options}
        if row["type"] == "view":
            continue
        indexes = {index["name"]: index.to_dict() for index in database[name].list_indexes()}
        for index in indexes.values():
            index["key"] = list(index["key"].items())
            index.pop("2dsphereIndexVersion", None)  # each server has its own default
            index.get("collation", {}).pop("version", None)
            if index.get("clustered"):
                index.pop("expireAfterSeconds", None)  # MongoDB repeats the collection's option
        if row["type"] == "timeseries":
            documents = [
                json_util.dumps(row, sort_keys=True, json_options=json_util.CANONICAL_JSON_OPTIONS)
                for row in database[name].find()
            ]
        else:
            documents = [bytes(row.raw) for row in database.get_collection(name, RAW).find()]
        found[name]["indexes"] = indexes
        found[name]["documents"] = documents if options.get("capped") else sorted(documents)
    return found
