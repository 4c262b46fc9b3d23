"""The file that marks a data directory as holding only the result of container initialization."""

from typing import Final

NAME: Final = "seed.json"
CONTENT: Final = b'{"format": 1}\n'
