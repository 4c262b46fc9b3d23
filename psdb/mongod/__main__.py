"""Entry point of the launchers: `python -m psdb.mongod {mongod,mongos} [OPTIONS]`."""

import sys

from psdb.mongod.program import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2:]))
