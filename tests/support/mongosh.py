"""The location of the `mongosh` that `make tools` installs."""

from __future__ import annotations

from support.sources import ROOT

MONGOSH = ROOT / "node_modules/.bin/mongosh"
