"""Entry point of the test server process, which `psdb.testing` starts."""

from __future__ import annotations

import sys

from psdb.launch.program import main
from psdb.testserver.run import run

if __name__ == "__main__":
    sys.exit(run(lambda service: service.serve_requests(), main))
