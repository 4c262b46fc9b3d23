#!/usr/bin/env bash
# Installs the programs that the external tests use: mongosh and Playwright into node_modules/, and
# the MongoDB database tools into .tools/. A failed installation is an error. A missing installer
# only skips the tests concerned, unless CI is set.
set -euo pipefail
cd "$(dirname "$0")/.."

has_installer() {
  command -v "$1" >/dev/null && return
  if [ -n "${CI:-}" ]; then
    echo "$1 is not installed, and CI needs it for the tests with $2." >&2
    exit 1
  fi
  echo "$1 is not installed: the tests with $2 will be skipped."
  return 1
}

if ! { [ -x node_modules/.bin/mongosh ] && [ -d node_modules/world-countries ] && [ -d node_modules/playwright-core ] \
  && [ -d node_modules/@mongodb-js/explain-plan-helper ]; } \
  && has_installer npm "mongosh and a browser"; then
  npm install --no-audit --no-fund --loglevel=error --no-save --prefix . \
    mongosh@2.14.4 world-countries@5.1.0 playwright-core@1.66.1 @mongodb-js/explain-plan-helper@1.5.15
fi
if [ ! -x .tools/bin/mongodump ] && ! command -v mongodump >/dev/null \
  && has_installer micromamba "mongodump and the other database tools"; then
  micromamba create --yes --quiet --prefix "$PWD/.tools" --channel conda-forge mongo-tools=100
fi
