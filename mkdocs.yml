site_name: PSDB
site_description: A MongoDB-compatible sharded document database in Python
strict: true
use_directory_urls: false  # the built site also works when opened from disk

theme:
  name: readthedocs
  highlightjs: false  # it would be loaded from a CDN

hooks:
  - docs/tools/changelog_page.py

extra_css:
  - style.css

exclude_docs: |
  /tools/

not_in_nav: |
  /internals/decisions/0*.md

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Overview: index.md
  - guides/installing.md
  - getting-started.md
  - guides/sample-data.md
  - Vector, full-text and hybrid search: guides/search.md
  - Testing:
      - guides/pytest.md
      - guides/other-runners.md
      - guides/launchers.md
      - guides/faults.md
      - guides/migrating-from-mongomock.md
  - Operating:
      - guides/embedded.md
      - guides/running.md
      - guides/shell.md
      - guides/replica-sets.md
      - guides/sharding.md
      - guides/external-shards.md
      - guides/containers.md
      - guides/replacing-mongodb.md
      - Security: security.md
      - guides/backup.md
      - guides/disaster-recovery.md
      - guides/import-export.md
      - guides/dataframes.md
      - guides/migrating-from-mongodb.md
      - guides/dashboard.md
      - guides/monitoring.md
      - guides/upgrading.md
      - guides/troubleshooting.md
  - Reference:
      - reference/cli.md
      - reference/mongod-options.md
      - reference/python-api.md
      - reference/pytest.md
      - reference/shell.md
      - reference/import-export.md
      - reference/sync.md
      - reference/data-directories.md
      - reference/image.md
      - reference/replication.md
      - reference/sharding.md
      - reference/recovery.md
      - reference/diagnostics.md
      - reference/dashboard.md
      - reference/parameters.md
      - reference/errors.md
      - reference/versions.md
      - reference/differences.md
      - reference/differences-appendix.md
      - reference/compatibility.md
      - reference/driver-tests.md
      - reference/search.md
      - reference/full-text-search.md
      - reference/limits.md
      - reference/performance.md
      - reference/formats.md
      - reference/public-api.md
  - changelog.md
  - Internals:
      - internals/architecture.md
      - internals/source-map.md
      - internals/glossary.md
      - internals/requests.md
      - internals/memory.md
      - internals/prepared-statements.md
      - internals/write-path.md
      - internals/vectorized-execution.md
      - internals/time-series.md
      - internals/storage.md
      - internals/replication.md
      - internals/transactions.md
      - internals/change-streams.md
      - internals/clocks.md
      - internals/sharding.md
      - internals/simulation.md
      - internals/reliability.md
      - internals/parity.md
      - internals/decisions/index.md
      - contributing.md
