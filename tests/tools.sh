#!/usr/bin/env bash
# Installs the optional programs that some tests use: mongosh and Playwright into node_modules/, and
# the MongoDB database tools into .tools/. Without Node or micromamba, those tests are skipped.
set -u
cd "$(dirname "$0")/.."
if command -v micromamba >/dev/null 2>&1 && [ ! -x .tools/bin/mongodump ] && ! command -v mongodump >/dev/null 2>&1; then
  micromamba create --yes --quiet --prefix "$PWD/.tools" --channel conda-forge mongo-tools=100 >/dev/null 2>&1 \
    || echo "micromamba could not install mongo-tools: the tests with mongodump and others will be skipped."
fi
if ! command -v npm >/dev/null 2>&1; then
  echo "Node is not installed: the tests with mongosh and a browser will be skipped."
  exit 0
fi
[ -x node_modules/.bin/mongosh ] && [ -d node_modules/world-countries ] && [ -d node_modules/playwright-core ] && exit 0
npm install --no-audit --no-fund --silent --no-save --prefix . mongosh@2.12.0 world-countries@5.1.0 playwright-core@1.64.1 \
  || echo "npm could not install mongosh and playwright-core: their tests will be skipped."
exit 0
