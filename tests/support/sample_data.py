"""The page "Exploring sample data", and the data that its examples need."""

from __future__ import annotations

import pytest

from e2e.docs.code_blocks import ROOT

PAGE = "docs/guides/sample-data.md"
SCRIPT = ROOT / "examples/load_real_data.py"
COUNTRIES = ROOT / "node_modules/world-countries/countries.json"
needs_countries = pytest.mark.skipif(
    not COUNTRIES.exists(), reason="the npm package world-countries is not installed"
)
