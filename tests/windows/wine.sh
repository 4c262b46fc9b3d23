#!/usr/bin/env bash
# Run the tests of this directory with a Windows build of Python under Wine. Arguments go to pytest.
# Needs wine, micromamba and binutils. On Windows itself, run `pytest tests/windows` instead.
set -euo pipefail
cd "$(dirname "$0")/../.."
root=$PWD cache=$PWD/.cache/wine
python=$cache/python

export WINEPREFIX=$cache/prefix WINEDEBUG=-all
# NumPy needs functions that only Microsoft's C runtime has. A crash must not start a debugger.
export WINEDLLOVERRIDES="ucrtbase=n,b;winedbg.exe=d"
export WINEPATH="Z:$python;Z:$python/Library/bin"

install() {
  rm -rf "$cache"
  micromamba create --quiet --yes --prefix "$python" --platform win-64 -c conda-forge python=3.14
  # pip evaluates environment markers for the machine that it runs on, so they are applied here.
  .venv/bin/python - >"$cache/requirements.txt" <<'PYTHON'
import tomllib
from packaging.requirements import Requirement

with open("pyproject.toml", "rb") as file:
    requirements = map(Requirement, tomllib.load(file)["project"]["dependencies"])
for needed in requirements:
    if needed.marker is None or needed.marker.evaluate({"sys_platform": "win32"}):
        print(needed.name, needed.specifier)
PYTHON
  .venv/bin/pip install --quiet --disable-pip-version-check --no-compile --only-binary :all: \
    --platform win_amd64 --python-version 3.14 --target "$python/Lib/site-packages" \
    -r "$cache/requirements.txt" colorama pytest trustme
  for directory in . lib router shardsvr configsvr; do
    echo "Z:$root/$directory"
  done >"$python/Lib/site-packages/psdb.pth"
  # Libraries written in Rust call ProcessPrng, which Wine 8 lacks. RtlGenRandom is equivalent.
  printf 'LIBRARY bcryptprimitives\nEXPORTS\nProcessPrng=advapi32.SystemFunction036\n' >"$cache/prng.def"
  echo .text | as -o "$cache/empty.o"
  ld -m i386pep --dll -e 0 -o "$python/bcryptprimitives.dll" "$cache/prng.def" "$cache/empty.o"
  wine winecfg -v win10
  touch "$cache/installed"
}
[ "$cache/installed" -nt requirements.lock ] || install

# Python under Wine needs pipes as its standard streams.
{
  trap 'wineserver --kill' EXIT
  : | wine "$python/python.exe" -u -m pytest -p psdb.pytest_plugin tests/windows "$@" 2>&1
} | cat
