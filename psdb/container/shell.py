"""The `mongosh` of the slim image: `psdb shell`, with the arguments read as mongosh reads them."""

from __future__ import annotations

import re
import sys

from psdb.cli.program import main, parse


def as_psdb(arguments: list[str]) -> list[str]:
    if "--version" in arguments:
        return ["--version"]
    # mongosh removes the quotes that remain around code when no shell has run the command.
    arguments = [
        re.sub(r"""^(['"])((?:(?!\1).)*)\1$""", r"\2", word) if flag == "--eval" else word
        for flag, word in zip(["", *arguments], arguments, strict=False)
    ]
    options = parse(["shell", *arguments])
    is_database = re.fullmatch(r"\w[\w-]*", options.address or "") and not options.host
    return ["shell", *arguments, *(["--host", "127.0.0.1"] if is_database else [])]


if __name__ == "__main__":
    sys.exit(main(as_psdb(sys.argv[1:])))
