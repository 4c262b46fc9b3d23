"""`python -m psdb.container`: drops root privileges, then runs the entry point."""

import sys

from psdb.cli.config_reader import ConfigError
from psdb.cli.exit_codes import EXIT_BAD_OPTIONS
from psdb.cli.messages import print_error
from psdb.cli.passwords import hide_passwords
from psdb.container.command_lines import as_psdb, dbpath_of
from psdb.container.entrypoint import main
from psdb.container.user import become

if __name__ == "__main__":
    hide_passwords(sys.argv[1:])
    if sys.argv[1:] in (["--version"], ["mongod", "--version"], ["mongos", "--version"]):
        from psdb.mongod.program import main as launcher

        sys.exit(launcher("mongos" if "mongos" in sys.argv else "mongod", ["--version"]))
    try:
        arguments = as_psdb(sys.argv[1:])
        if arguments[0] == "psdb":
            become("psdb", dbpath_of(arguments))
    except ConfigError as error:
        print_error(str(error))
        sys.exit(EXIT_BAD_OPTIONS)
    sys.exit(main(arguments))
