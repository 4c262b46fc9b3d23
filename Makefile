# `make run` starts PSDB, `make test` tests it, and `make help` lists the other targets.
# PYTHON=/path/to/python chooses the interpreter of a new .venv.
VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.installed
SERVER_STAMP := $(VENV)/.server-installed
# Compiling every module of every package would take most of the time. Python compiles what it imports.
PIP_INSTALL = $(BIN)/python -m pip install --no-compile --quiet --disable-pip-version-check
# More workers than a two-core machine has, because tests of servers spend much time waiting.
WORKERS ?= 4
# A worker that dies ends the run. Its replacement could wait forever for files that are finished.
PYTEST_FLAGS = -q --numprocesses $(WORKERS) --dist loadfile --no-loadscope-reorder --max-worker-restart 0
PYTEST = $(BIN)/python -m pytest $(PYTEST_FLAGS)

# The tests start hundreds of processes. Without cached bytecode, each would recompile its modules.
export PYTHONDONTWRITEBYTECODE :=

.PHONY: help install run demo quick test test-smoke test-slice test-all test-lowest test-dataframes test-release test-image test-windows coverage replay explore explore-operating explore-outages soak compat \
  parity jstests tools lint lint-source lint-rules format docs figures bench bench-scale dist lock platforms clean

help:
	@echo "make run          start PSDB and its dashboard on mongodb://127.0.0.1:27017"
	@echo "make demo         tour a sharded cluster: elections, a new shard and a restart"
	@echo "make quick        run ruff and the unit tests of make test"
	@echo "make test         run the tests, except the long and external ones"
	@echo "make test-smoke   try PyMongo, Motor, mongosh, a browser and the data of every release"
	@echo "make test-slice   run one slice of the long and external tests (SLICE=N)"
	@echo "make test-all     run all tests at their full size, or those of a directory (ARGS=DIR)"
	@echo "make test-lowest  run make quick and the fixtures' tests with the lowest allowed dependencies"
	@echo "make test-dataframes  test Parquet and DataFrames with pandas, Polars and DuckDB"
	@echo "make test-release compare answers with the latest release, and upgrade from each release"
	@echo "make test-image   build the container image, and test it with compose.yaml"
	@echo "make test-windows run the tests of Windows support under Wine"
	@echo "make coverage     run make test and report branch coverage, including servers"
	@echo "make replay       rerun a simulation, e.g. ARGS=\"sharded --seed 25 --log\""
	@echo "make explore      run every request against every change of placement, in the simulator"
	@echo "make explore-operating  the same for changes of shards, restarts and wrong clocks"
	@echo "make explore-outages    the same for the waits and errors while a replica set is down"
	@echo "make soak         run the randomized tests for hours"
	@echo "make compat       run PyMongo's own test suite against PSDB"
	@echo "make parity       send generated work to PSDB and MongoDB, and show the differences"
	@echo "make jstests      run MongoDB's own tests from a checkout (JSTESTS=DIR)"
	@echo "make tools        install mongosh and the MongoDB database tools for the tests"
	@echo "make lint         check style, import layers, types and the coding rules"
	@echo "make format       format the code and apply safe lint fixes"
	@echo "make docs         regenerate the reference pages and build the manual in site/"
	@echo "make figures      measure the figures of the manual, or some of them (ARGS=NAME)"
	@echo "make bench        compare with MongoDB, or with another checkout (AGAINST=PATH)"
	@echo "make bench-scale  benchmark sharded clusters"
	@echo "make dist         build and test the wheel and the source archive in dist/"
	@echo "make lock         regenerate the files requirements*.lock"
	@echo "make platforms    check the wheels of each platform, and update docs/reference/limits.md"
	@echo "make clean        remove .venv, caches and build output, but not psdb-data"
	@echo "The test targets pass ARGS to pytest, e.g. make test ARGS=--random-order"

install: $(STAMP)

$(STAMP): pyproject.toml requirements.lock
	@PYTHON="$(PYTHON)" .ci/venv $(VENV)
	@echo "Installing PSDB and its development tools into $(VENV) ..."
	@$(PIP_INSTALL) --require-hashes -r requirements.lock
	@$(PIP_INSTALL) --no-deps --no-build-isolation -e .
	@touch $(STAMP)

$(SERVER_STAMP): pyproject.toml requirements-image.lock
	@PYTHON="$(PYTHON)" .ci/venv $(VENV)
	@echo "Installing PSDB into $(VENV) ..."
	@$(PIP_INSTALL) --require-hashes -r requirements-image.lock
	@$(PIP_INSTALL) --no-deps -e .
	@touch $(SERVER_STAMP)

# A development environment already has the server's packages, in versions that must stay.
SERVER := $(if $(wildcard $(STAMP)),$(STAMP),$(SERVER_STAMP))

run: $(SERVER)
	$(BIN)/psdb up --dashboard $(ARGS)

demo: $(SERVER)
	@sed -n '/^zipcodes==/,/# via/p' requirements.lock | $(PIP_INSTALL) -r /dev/stdin
	@$(BIN)/python examples/tour.py $(ARGS)

quick: WORKERS = 2
quick: install
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(PYTEST) --short tests/unit $(ARGS)

# Each worker imports every test file, so a short run gains nothing from a fourth.
test: WORKERS = 3
test: install
	$(PYTEST) --short --directory-times $(ARGS)

SMOKE_TESTS = tests/e2e/formats/test_released_formats.py tests/e2e/dashboard/test_page.py \
  $(addprefix tests/e2e/clients/test_,pymongo_session.py async_clients.py mongosh.py)
test-smoke: install tools
	$(PYTEST) $(SMOKE_TESTS) $(ARGS)

test-slice: install tools
	$(PYTEST) --slice $(or $(SLICE),$(shell .ci/run which)) $(ARGS)

test-all: install tools
	PSDB_WHOLE=1 PSDB_SOAK=1 $(PYTEST) -m "" --directory-times $(ARGS)

RELEASES = $(shell PYTHONPATH=tests $(BIN)/python -c "from support.releases import RELEASES; print(*[*RELEASES.values()][:2])")
RELEASE = $(firstword $(RELEASES))
RELEASE_TREE = .cache/release-
test-release: install
	for commit in $(sort $(RELEASE) $(RELEASES)); do \
		tree=$(RELEASE_TREE)$$commit && rm -rf $$tree && mkdir -p $$tree && \
		git archive $$commit | tar -x -C $$tree && $(MAKE) -C $$tree install || exit 1; \
	done
	PYTHONPATH=tests $(BIN)/python -m parity.reads.tester --release $(CURDIR)/$(RELEASE_TREE)$(RELEASE) $(or $(ARGS),--count 10)
	PYTHONPATH=tests $(BIN)/python -m parity.reads.failures $(RELEASES:%=--release $(CURDIR)/$(RELEASE_TREE)%) $(or $(ARGS),--count 10)
	PSDB_WHOLE=1 $(PYTEST) tests/e2e/formats/test_rolling_upgrade.py tests/e2e/formats/test_stopped_upgrade.py

# The lowest versions shadow the locked ones, also in the servers that the tests start.
test-lowest: install .cache/lowest
	PYTHONPATH=$(CURDIR)/.cache/lowest $(MAKE) quick
	PYTHONPATH=$(CURDIR)/.cache/lowest $(PYTEST) -m "not external" tests/e2e/testing $(ARGS)

.cache/lowest: pyproject.toml | install
	rm -rf $@
	$(BIN)/python tests/lowest_versions.py | $(PIP_INSTALL) --no-deps --target $@ -r /dev/stdin

test-dataframes: install .cache/dataframes
	PYTHONPATH=$(CURDIR)/.cache/dataframes $(BIN)/python -m pytest -q tests/dataframes $(ARGS)

.cache/dataframes: requirements-dataframes.lock | install
	rm -rf $@
	$(PIP_INSTALL) --no-deps --require-hashes --target $@ -r $<

test-image: install
	$(BIN)/python -m pytest -q tests/image $(ARGS)

test-windows: install
	tests/windows/wine.sh -q $(ARGS)

# Tracing slows the servers, so a test with a time limit can fail. The report is written anyway.
coverage: install
	rm -rf .cache/coverage
	$(BIN)/coverage run -m pytest $(PYTEST_FLAGS) --short --timeout 600 $(ARGS); \
	status=$$?; $(BIN)/coverage combine --quiet && $(BIN)/coverage html --quiet \
	  && $(BIN)/coverage report && exit $$status

replay: install
	@PYTHONPATH=tests $(BIN)/python -m sim.replay $(ARGS)

explore: install
	@PYTHONPATH=tests $(BIN)/python -m sim.explorer $(ARGS)

explore-operating: install
	@PYTHONPATH=tests $(BIN)/python -m sim.explorer.operating $(ARGS)

explore-outages: install
	@PYTHONPATH=tests $(BIN)/python -m sim.explorer.outages $(ARGS)

tools:
	@bash tests/tools.sh

format: install
	$(BIN)/ruff check --fix-only .
	$(BIN)/ruff format .

lint: lint-source lint-rules

lint-source: install
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports
	$(BIN)/mypy

lint-rules: install
	$(BIN)/python -m pytest -q tests/lint

figures: install
	$(BIN)/python bench/figures.py $(ARGS)

bench: install
	$(BIN)/python $(if $(AGAINST),bench/against.py $(AGAINST),bench/versus.py) $(ARGS)

bench-scale: install
	$(BIN)/python bench/scale.py

soak: install tools
	$(BIN)/python tests/soak.py

compat: install
	PYTHONPATH=tests $(BIN)/python -m e2e.compat.run $(ARGS)

parity: install
	PYTHONPATH=tests $(BIN)/python -m parity.run $(ARGS)

jstests: install
	PYTHONPATH=tests $(BIN)/python -m jstests.run --root "$(or $(JSTESTS),$(error Set JSTESTS=DIR; see tests/jstests/README.md))" $(ARGS)

docs: install
	$(BIN)/python docs/tools/generate.py
	$(BIN)/mkdocs build --strict

dist:
	.ci/dist

# Each lock serves every platform and version of Python.
LOCK = $(BIN)/uv pip compile --quiet --universal --python-version 3.14 --generate-hashes \
  --custom-compile-command "make lock" $(ARGS)
lock:
	$(LOCK) pyproject.toml --extra dev --output-file requirements.lock
	$(LOCK) pyproject.toml --extra s3 -c requirements-image.in --output-file requirements-image.lock
	echo pyarrow | $(LOCK) - --output-file requirements-parquet.lock
	$(LOCK) --group dataframes --constraint requirements.lock --output-file requirements-dataframes.lock

platforms: install
	$(BIN)/python docs/tools/platforms.py

clean:
	rm -rf $(VENV) build dist *.egg-info .mypy_cache .pytest_cache .ruff_cache .hypothesis node_modules site
	find . -name __pycache__ -prune -exec rm -rf {} +
