"""The image's own `mongod` and `mongos`, for commands that bypass the entry point."""

import sys

from psdb.container.command_lines import server_arguments
from psdb.container.reaper import leave_process_one
from psdb.mongod.program import main

if __name__ == "__main__":
    leave_process_one()
    sys.exit(main(sys.argv[1], sys.argv[2:], server_arguments))
