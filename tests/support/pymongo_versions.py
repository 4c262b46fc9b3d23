"""Marks for the tests that `make test-lowest` cannot run."""

import pymongo
import pytest

needs_async_client = pytest.mark.skipif(pymongo.version_tuple < (4, 9), reason="needs PyMongo 4.9")
