"""`python -m psdb.container`: the image's entry point."""

import sys

from psdb.container.entrypoint import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
