"""`python -m psdb.container`: the image's entry point."""

import signal
import sys

if __name__ == "__main__":
    # Process 1 ignores a signal without a handler. This precedes the imports, which take a while.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    from psdb.container.entrypoint import main

    sys.exit(main(sys.argv[1:]))
