"""The internal thresholds that select another algorithm, and the means to shrink them.

A threshold is a module constant whose value may change speed or memory use, but never an answer.
The testers pick small values from their seed, as FoundationDB does with its knobs, so that ten
documents cross them. Limits that clients can observe, such as the size of a document, are not
listed here.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import importlib
import random
from collections.abc import Iterator
from types import ModuleType

from psdb_store.options import StoreOptions
from psdb_store.records.record import DOCUMENT_CACHE
from support.sources import modules

FEW = (1, 2, 3, 8)
"""Counts of documents, keys, entries or steps."""
SEVERAL = (2, 3, 8)
SIZES = (1, 60, 150, 600)
"""Numbers of bytes, around the size of the testers' documents."""
LARGE = (60, 150, 600)
STEPS = (5, 40, 400)

_BY_MODULE = {
    "psdb_base.scheduling.batching": {"_PIECE_BYTES": SIZES, "_PIECE_DOCUMENTS_MIN": FEW},
    "psdb_base.encoding.bson_codec": {"_CROWDED_BYTES": LARGE, "_CROWDED_CONTAINERS": FEW},
    "psdb_base.encoding.exact_codec": {"_PACE_BYTES": SIZES, "_SEARCHED_BYTES_MIN": SIZES},
    "psdb_base.encoding.extjson": {"_SEPARATE_LINE_BYTES": SIZES},
    "psdb_base.scheduling.large_requests": {"_OPERAND_VALUES_MAX": FEW, "_RETAINED_MAX": FEW},
    "psdb_base.limits": {"YIELD_BYTES": SIZES, "YIELD_DOCUMENTS": FEW},
    "psdb_base.documents.diff": {"_COUNTED_CONTAINERS": (0, 1)},
    "psdb_base.documents.native_order": {"_VALUES_MAX": FEW},
    "psdb_base.documents.order": {"_SHARED_ELEMENTS_MAX": FEW, "_SHARED_FIELDS_MAX": FEW},
    "psdb_base.scheduling.paced_sort": {"RUN": SEVERAL, "_SAMPLES_PER_RUN": FEW},
    "psdb_base.scheduling.pausing": {
        "CHUNK": (2, 8, 32),
        "HELD_BYTES_MIN": SIZES,
        "LARGE_BYTES": LARGE,
        "LONG_SCAN_BYTES": LARGE,
        "PAUSE_STEPS": STEPS,
        "_CALLS_PER_COUNT": FEW,
    },
    "psdb_base.encoding.patches": {"PATCHED_BYTES_MIN": SIZES, "_CHANGES_MAX": FEW},
    "psdb_base.encoding.raw_fields": {"_DECODED_BYTES_PER_FIELD": FEW},
    "psdb_base.encoding.shared_arrays": {"_CACHED_BYTES_MAX": SIZES, "_ELEMENTS_MIN": FEW},
    "psdb_base.encoding.short_elements": {"SHORT_VALUE_BYTES": (6, 12)},
    "psdb_base.encoding.wide_documents": {"_PIECE_BYTES": LARGE, "_WINDOW_BYTES": (32, 64)},
    "psdb_query.accumulators.sums": {"_FEW_GROUPS": FEW, "_PENDING_MAX": FEW},
    "psdb_query.bounds.ranges": {"RANGES_MAX": FEW},
    "psdb_query.columnar.accumulators": {"_DOUBLE_PARTS_MAX": FEW},
    "psdb_query.columnar.bson_projection": {"_SLICED_BYTES_MIN": FEW},
    "psdb_query.columnar.bson_reader": {
        "_NAME_WORDS_MAX": FEW,
        "_SHORT_STRING_BYTES": (8, 16),
        "_STEPS_MAX": FEW,
    },
    "psdb_query.columnar.bson_writer": {
        "BYTES_MAX": SIZES,
        "_ARRAY_LENGTH_MAX": FEW,
        "_NAMES_MAX": FEW,
        "_NAME_BYTES_MAX": FEW,
    },
    "psdb_query.columnar.column": {"ELEMENTS_MAX": FEW},
    "psdb_query.columnar.expressions.arithmetic": {"_SEQUENTIAL_OPERANDS_MAX": SEVERAL},
    "psdb_query.columnar.expressions.arrays": {
        "_MAPPED_VALUES_MAX": FEW,
        "_PADDING_RATIO_MAX": (1,),
        "_REDUCE_STEPS_MAX": FEW,
        "_SORTED_ELEMENTS_MAX": FEW,
    },
    "psdb_query.columnar.expressions.core": {"_VALUE_BYTES_MAX": SIZES},
    "psdb_query.columnar.expressions.objects": {"_COPIED_BYTES_MAX": SIZES},
    "psdb_query.columnar.expressions.sets": {"_ELEMENTS_MAX": FEW},
    "psdb_query.columnar.fallback": {"_LOOP_STEPS_MAX": STEPS},
    "psdb_query.columnar.nested": {"_COMPARED_ELEMENTS_MAX": FEW},
    "psdb_query.columnar.ordering": {
        "_PIVOT_SAMPLE": (1, 3),
        "_SORT_ROWS_MAX": SEVERAL,
        "_STRINGS_MAX": FEW,
        "_STRING_WORDS_MAX": FEW,
    },
    "psdb_query.columnar.pipeline": {"_ENCODED_ROWS_MAX": SEVERAL, "_ENCODED_ROWS_MIN": FEW},
    "psdb_query.columnar.segments": {"_TABLE_SLOTS_PER_ROW": (0, 1)},
    "psdb_query.columnar.stages.group": {
        "_FEW_GROUPS": FEW,
        "_LONG_STEP_BYTES": SIZES,
        "_LONG_STEP_ROWS": FEW,
    },
    "psdb_query.columnar.stages.model": {
        "BATCH_ROWS_MAX": SEVERAL,
        "DECODE_ROWS": FEW,
        "_COMBINED_ROWS": FEW,
        "_GATHERED_BYTES": SIZES,
        "_GATHERED_ROWS": FEW,
    },
    "psdb_query.columnar.stages.set_window_fields": {"_PARTITION_ROWS_MAX": FEW},
    "psdb_query.columnar.stages.sort": {
        "_BATCH_BYTES": SIZES,
        "_FEW_ROWS": FEW,
        "_PREFETCHED_FIELDS_MAX": FEW,
    },
    "psdb_query.columnar.windows": {"_SORTED_ELEMENTS_MAX": FEW, "_SORTED_WINDOW_MAX": FEW},
    "psdb_query.event_prefilter": {"_STAGES_MAX": (0, 1)},
    "psdb_query.expressions.containers.array_loops": {"_SIZE_CHECK_MIN_STEPS": FEW},
    "psdb_query.expressions.core": {
        "_CACHED_PATH_MAX": FEW,
        "_OPERANDS_PER_COUNT": FEW,
        "_UNCOUNTED_MAX": FEW,
    },
    "psdb_query.filters.build": {
        "_EQUALITY_SET_MIN": SEVERAL,
        "_GROUP_BRANCHES": SEVERAL,
        "_NESTED_COUNTED_MIN": FEW,
    },
    "psdb_query.filters.filter": {"_REORDERED_BATCH_MIN": FEW, "_REORDERED_NODES_MAX": FEW},
    "psdb_query.pipeline_compiler": {"_SHALLOW_STAGES_MAX": FEW},
    "psdb_query.pipeline_split": {"_MERGED_BATCH": FEW},
    "psdb_query.stages.shard_fields": {"_PROJECTED_FIELDS_MAX": FEW},
    "psdb_query.scripts.where_paths": {"_SOURCE_CHARACTERS_MAX": (0,)},
    "psdb_query.search.fulltext.matching.fuzzy": {"_SCAN_RATIO": FEW},
    "psdb_query.search.fulltext.matching.phrases": {"_FEW_DOCUMENTS": FEW},
    "psdb_query.search.fulltext.results.sorting": {"_BLOCK_MIN": FEW},
    "psdb_query.updates.pipeline": {"_LEAVES_MAX": FEW},
    "psdb_query.search.projection": {"_SELECTED_FIELDS_MAX": FEW},
    "psdb_query.search.segments.builders": {"_RUN_BYTES": SIZES, "_SPARSE_BYTES": SIZES},
    "psdb_query.search.segments.columns": {"VECTOR_PAGE_BYTES": SIZES, "_PLACED_TERMS": FEW},
    "psdb_query.search.segments.contents": {
        "SEGMENT_BYTES": (600, 20_000),
        "_MEASURE_BYTES": SIZES,
        "_MERGED_SEGMENTS_MIN": (2, 3),
        "_SMALL_SEGMENT_BYTES": SIZES,
    },
    "psdb_query.search.segments.paged": {"PAGE_BYTES": SIZES},
    "psdb_query.search.segments.terms": {
        "_COMPARED_TERMS": FEW,
        "_MERGED_TERMS": FEW,
        "_SAMPLE_STRIDE": SEVERAL,
    },
    "psdb_query.search.slices": {"BATCH": FEW},
    "psdb_query.search.vector.scan": {"_EXACT_ELEMENTS": FEW, "_BLOCK_ROWS": FEW},
    "psdb_query.sorting": {"_PLAIN_ELEMENTS_MAX": FEW, "_TOP_K_SLACK": FEW},
    "psdb_query.stages.coalescing": {"_COALESCED_DOCUMENTS": FEW},
    "psdb_query.stages.grouping.facet": {"_PARTS_COUNTED": FEW},
    "psdb_query.stages.joins.full_read": {"COLUMN_SPEEDUP": FEW, "QUERY_WORK": (0, 1, 2)},
    "psdb_query.stages.joins.lookup": {"_BULK_UNWIND_MAX": FEW},
    "psdb_query.stages.joins.join_algorithms": {
        "LOOKUP_VALUES": FEW,
        "_CACHE_BYTES": SIZES,
        "_SCAN_BLOCK": FEW,
    },
    "psdb_query.stages.joins.subqueries": {"MATCHES_MIN": (0, 1, 2)},
    "psdb_shardsvr.planning.broad_scans": {"_ENTRIES_MIN": FEW, "_PROBED_ENTRIES": FEW},
    "psdb_query.filters.branches": {"BRANCHES_MIN": SEVERAL},
    "psdb_shardsvr.planning.stages.count_distinct": {"_KEYS_PER_SEEK": FEW, "_CHUNK_MAX": FEW},
    "psdb_query.stages.batch_sizes": {"BATCH_BYTES": SIZES, "_FIRST_DOCUMENTS": (1, 2)},
    "psdb_query.stages.model": {"BATCH_DOCUMENTS": FEW},
    "psdb_query.stages.spilling": {"_CHUNK_BYTES": SIZES, "_OUT_RECORDS": FEW},
    "psdb_query.steps": {"LONG_ARRAY": FEW},
    "psdb_query.stages.streaming.unwind": {"_OUTPUT_FIELDS": (1, 30, 100)},
    "psdb_query.updates.nodes": {"_POSITION_CACHE_MAX": FEW},
    "psdb_query.updates.templates": {"_FIELDS_MAX": FEW},
    "psdb_query.windows.bounds": {"_PLAIN_ROWS_MAX": FEW},
    "psdb_router.catalog.targeting": {"_COMBINATIONS_MAX": FEW},
    "psdb_router.change_streams.merged": {"_EVENTS_MAX": FEW},
    "psdb_router.pipelines.shard_batches": {"BATCH_DOCUMENTS": FEW},
    "psdb_router.pipelines.shard_joins": {"_BLOCK_BYTES": SIZES, "_SENT_BYTES_MAX": SIZES},
    "psdb_shardsvr.sharding.orphan_mask": {"_MISSES_MIN": FEW},
    "psdb_router.pipelines.output": {"_BATCH_DOCUMENTS": FEW},
    "psdb_router.writes.sharded_writes": {"ROUND_BYTES": SIZES, "ROUND_STATEMENTS": FEW},
    "psdb_server.arguments.fields": {"_SHAPES_MAX": FEW},
    "psdb_server.dispatch.templates": {
        "LEARN_EVERY": (1, 2),
        "_MESSAGE_BYTES_MAX": LARGE,
        "_TEMPLATES_MAX": FEW,
        "_TEMPLATES_PER_TARGET": FEW,
    },
    "psdb_server.execution.scripting": {"_GATHERED_BYTES": SIZES, "_GATHERED_ROUNDS": (0, 1)},
    "psdb_server.sessions.cursors": {"_BATCH_DOCUMENTS": FEW},
    "psdb_shardsvr.change_streams.feed": {
        "READ_ENTRIES": FEW,
        "_KEPT_BYTES": SIZES,
        "_KEPT_ENTRIES": FEW,
        "_READ_BYTES": SIZES,
        "_READ_LINE_BYTES": SIZES,
    },
    "psdb_shardsvr.commands.maintenance.key_checksums": {"_GROUPS": FEW},
    "psdb_shardsvr.commands.maintenance.validate": {"_BATCH_BYTES": SIZES, "_CACHED_KEYS_MIN": FEW},
    "psdb_shardsvr.commands.writes.bulk_write": {"_STEP_OPERATIONS_MAX": FEW},
    "psdb_shardsvr.commands.queries.aggregate": {"_PREPARED_STAGES_MAX": FEW},
    "psdb_shardsvr.migration.donor": {"_BATCH_BYTES": LARGE, "_BATCH_DOCUMENTS": FEW},
    "psdb_shardsvr.migration.range_deletion": {"_DELETE_DOCUMENTS": FEW},
    "psdb_shardsvr.pipelines.column_source": {
        "_BATCH_BYTES": SIZES,
        "_BATCH_ROWS": FEW,
        "_ROWS_MIN": FEW,
        "_STEP_ROWS": FEW,
        "_UNWOUND_ROWS_MIN": FEW,
    },
    "psdb_shardsvr.pipelines.merge": {"_TEMPLATE_FIELDS_MAX": FEW},
    "psdb_shardsvr.reads.access_rules": {
        "_ENTRIES_PER_MATCH": FEW,
        "_PROBED_MATCHES": (1, 2),
        "_SOURCE_BYTES_MAX": SIZES,
    },
    "psdb_shardsvr.planning.access_paths.enumeration": {
        "MERGED_SCANS_MAX": FEW,
        "OR_BRANCHES_MAX": FEW,
    },
    "psdb_shardsvr.planning.access_paths.text": {"SCAN_TERMS": FEW},
    "psdb_shardsvr.planning.cardinality": {"_RANGES_MAX": FEW},
    "psdb_shardsvr.planning.execution": {"PULL_MAX": (1, 3, 8, 16)},
    "psdb_shardsvr.planning.javascript": {"BATCH_SIZE_MAX": FEW},
    "psdb_query.filters.shapes": {
        "_BRANCHES_MAX": FEW,
        "_CONDITIONS_MAX": FEW,
        "_OPERANDS_MAX": FEW,
    },
    "psdb_shardsvr.planning.index_lookup_plans": {"KEYS_MAX": FEW},
    "psdb_shardsvr.planning.index_lookups": {
        "SORTED_BYTES_MAX": SIZES,
        "_ENTRIES_PER_RECORD": FEW,
        "_FIRST_BATCH": FEW,
        "_MASKED_KEYS_MAX": FEW,
    },
    "psdb_shardsvr.planning.cheap_filters": {"_VALUES_MAX": FEW},
    "psdb_server.prepared.parts": {"_MEMORY_BYTES_MAX": (2000, 10_000, 50_000)},
    "psdb_server.prepared.field_lists": {"_PROJECTED_FIELDS_MAX": FEW},
    "psdb_server.prepared.compiler": {"_STAGES_MAX": FEW, "_TEMPLATE_BYTES_MAX": SIZES},
    "psdb_shardsvr.reads.prepared_stages": {
        "SOURCE_BYTES_MAX": SIZES,
        "_INPUT_BYTES_MAX": SIZES,
        "_UNWOUND_MAX": FEW,
    },
    "psdb_shardsvr.writes.executor": {"_EXAMINED_MAX": FEW},
    "psdb_shardsvr.writes.statement_compiler": {"_ARRAY_FILTERS_MAX": FEW},
    "psdb_shardsvr.writes.statements": {"_BATCHED_MIN": (2,), "_UPDATED_MAX": FEW},
    "psdb_store.transactions.snapshot": {"_MERGED_ENTRIES": FEW},
    "psdb_shardsvr.planning.multi_planner": {
        "FIRST_ROUND": FEW,
        "RESULTS_WANTED": FEW,
        "SOLE_PLAN_WORKS": FEW,
        "WORKS_MAX": FEW,
    },
    "psdb_shardsvr.planning.statement_cache": {"ENTRIES_MAX": FEW, "SLACK": FEW},
    "psdb_shardsvr.planning.stages.column_scan": {
        "_DECODED_MAX": (0,),
        "_FETCHED_MIN": FEW,
        "_DOCUMENTS_MIN": FEW,
        "_LARGE_DOCUMENTS_BYTES": SIZES,
        "_LARGE_DOCUMENTS_MIN": FEW,
        "_PULL_MAX": FEW,
        "_PULL_MIN": (1,),
    },
    "psdb_shardsvr.commands.queries.find": {"_VECTORIZED_STEP_MAX": FEW},
    "psdb_shardsvr.planning.stages.column_sort": {"_ROWS_MIN": FEW},
    "psdb_shardsvr.planning.stages.combining": {"_EAGER_KEYS_THRESHOLD": FEW, "_TRIM_SLACK": (0,)},
    "psdb_shardsvr.planning.group_scan": {
        "RUN_MIN": (1, 2),
        "_MISSES_MAX": (0,),
        "_SAMPLED_SEEKS": (1,),
    },
    "psdb_shardsvr.planning.stages.geo_near": {
        "SPLIT_THRESHOLD": FEW,
        "_SCAN_KEYS": FEW,
        "_WORK_MIN": FEW,
    },
    "psdb_shardsvr.planning.stages.scanning": {"_RESIDUAL_DOCUMENTS_MIN": FEW, "_CHUNK_MIN": FEW},
    "psdb_shardsvr.planning.series": {"_CHUNK_MAX": FEW, "_CHUNK_MIN": FEW},
    "psdb_shardsvr.planning.zones": {"_GAP_ZONES_MIN": FEW, "_SEARCHED_SHARE": (1, 2)},
    "psdb_shardsvr.reads.series_scans": {
        "_CACHED_PER_FETCH": (1, 2),
        "_DOCUMENTS_MIN": FEW,
        "_SCANNED_PER_FETCH": FEW,
        "_SCANNED_PER_RANKED": FEW,
        "_SCANNED_PER_SERIES": FEW,
        "_SORTED_PER_SERIES": (1, 2),
    },
    "psdb_store.records.zone_map": {"ZONE_RECORDS": SEVERAL},
    "psdb_shardsvr.reads.projector": {
        "_BYTES_MAX": SIZES,
        "_DOTTED_BYTES_MIN": SIZES,
        "_LARGE_BYTES_MIN": SIZES,
        "_LARGE_RECORDS_MIN": FEW,
        "_RECORDS_MIN": FEW,
        "_BATCH_RECORDS_MIN": FEW,
        "_COPIED_FIELDS_MAX": FEW,
        "_SELECTED_FIELDS_MAX": FEW,
    },
    "psdb_shardsvr.search.backlog": {"BATCH_DOCUMENTS": FEW},
    "psdb_shardsvr.search.pages": {"_RECENT_TICKS": FEW},
    "psdb_shardsvr.search.upkeep": {"SPILL_BYTES": SIZES},
    "psdb_shardsvr.writes.units": {
        "BYTES_MAX": SIZES,
        "DOCUMENTS_MAX": FEW,
        "_TINY_BYTES_MAX": SIZES,
        "_TINY_DOCUMENTS_MAX": FEW,
    },
    "psdb_store.blocks.block_file": {
        "_READ_SPANS": FEW,
        "_SPAN_BITS": (6, 8, 10),
        "_WRITE_BYTES": SIZES,
    },
    "psdb_store.blocks.line_scan": {"_READ_BYTES": LARGE},
    "psdb_store.blocks.upkeep": {"_STEP_BYTES": (8192,)},
    "psdb_store.columns.cache": {
        "SEGMENT_BYTES": SIZES,
        "SEGMENT_RECORDS": SEVERAL,
        "_CHANGES_MIN": FEW,
        "_GROWTH_IDS": FEW,
        "_GROWTH_RECORDS": FEW,
    },
    "psdb_store.columns.gathering": {"_EXTRACTED_PER_RECORD": (1, 100)},
    "psdb_store.columns.packing": {"_SMALL_DICTIONARY": FEW},
    "psdb_store.columns.reader": {
        "_ENCODED_BYTES_MIN": SIZES,
        "_ENCODED_ROWS_MIN": FEW,
        "_KEPT_BYTES_MIN": (1,),
        "_UNCACHED_ROWS": FEW,
    },
    "psdb_store.indexes.btree": {
        "LEAF_ENTRIES": SEVERAL,
        "OPEN_LEAVES": SEVERAL,
        "RUN_ENTRIES": SEVERAL,
        "_PACKED_BYTES_MAX": SIZES,
        "_RUNS_BYTES_MAX": SIZES,
        "_SPILLED_LEAVES": FEW,
    },
    "psdb_store.indexes.builds": {"_LONG_RECORDS": FEW},
    "psdb_store.indexes.index": {"_RECENT_ENTRIES_MAX": FEW},
    "psdb_store.indexes.merging_tree": {"MERGE_ENTRIES": FEW, "_READ_ENTRIES": FEW},
    "psdb_store.indexes.wildcard": {"_CACHED_CHARACTERS_MAX": SIZES},
    "psdb_store.log.applier": {"LARGE_ENTRY_BYTES": LARGE},
    "psdb_store.log.lines": {"LONG_LINE_BYTES": (600, 2000)},
    "psdb_store.records.collection": {"_LOOKAHEAD_RECORDS": FEW, "_ORDER_SLACK": FEW},
    "psdb_store.records.field_reader": {"_CACHED_READS": (0, 1), "_VECTORIZED_MIN": FEW},
    "psdb_store.records.mvcc": {"COLLECT_VERSIONS": FEW, "PRUNED_BYTES_MIN": SIZES},
    "psdb_store.records.stubs": {"STUBBED_BYTES_MIN": SIZES},
    "psdb_store.records.record": {
        "_EXCERPT_DIVISOR": (1, 2),
        "_EXCERPT_FIELDS_MAX": FEW,
        "_EXCERPTED_BYTES_MIN": SIZES,
        "_INHERITED_BYTES_MIN": SIZES,
    },
    "psdb_store.records.record_cache": {
        "_OPEN_FILES": FEW,
        "_STALE_BYTES_MIN": FEW,
        "UNCACHED_BYTES_MAX": LARGE,
    },
    "psdb_store.files.line_reader": {"_GAP_BYTES": SIZES, "_PIECE_BYTES": SIZES},
    "psdb_store.pages.directory": {"PAGE_RECORDS": SEVERAL},
    "psdb_store.pages.page_files": {"_OPEN_FILES_MAX": FEW},
    "psdb_store.pages.pager": {"_PENDING_BYTES_AT_CLOSE": SIZES},
    "psdb_store.pages.store": {"_GARBAGE_BYTES_MIN": SIZES},
    "psdb_store.pages.tables": {"SWEEP_RECORDS": FEW},
    "psdb_store.pages.timestamps": {"_GROUP_RECORDS": FEW},
    "psdb_store.pages.tree": {
        "PAGE_LEAVES": (1, 2),
        "_PAGE_BYTES_MAX": SIZES,
        "_PENDING_BYTES_MAX": SIZES,
    },
    "psdb_store.repair.scratch": {"_BUFFER_BYTES": SIZES, "_PAGES_BYTES": SIZES},
    "psdb_store.transactions.staged": {"_FEW_KEYS": FEW, "_MANY_INTENTS": FEW},
    "psdb_store.transactions.transaction": {"_DECODED_BYTES_MAX": SIZES, "_SMALL_STEPS": FEW},
    "psdb_store.records.change_set": {"ATTEMPTS_MAX": (1, 2)},
}
DOCUMENT_CACHE_BYTES = "psdb_store.records.record.CACHE_BYTES"
THRESHOLDS = {
    f"{module}.{name}": values
    for module, names in _BY_MODULE.items()
    for name, values in names.items()
} | {DOCUMENT_CACHE_BYTES: SIZES}
"""The small values to choose from, by the dotted name of the constant."""

ALWAYS_EARLY = (
    "psdb_base.limits.YIELD_DOCUMENTS",
    "psdb_server.dispatch.templates.LEARN_EVERY",
    "psdb_shardsvr.planning.execution.PULL_MAX",
    "psdb_shardsvr.writes.units.DOCUMENTS_MAX",
)
"""Without these, an operation on a few documents would hardly ever yield or repeat."""


def draw_thresholds(rng: random.Random) -> dict[str, int]:
    """Choose values for a random share of the thresholds. The others keep their defaults."""
    share = rng.choice([0.1, 0.5, 0.5, 0.9])
    return {
        name: rng.choice(values)
        for name, values in THRESHOLDS.items()
        if rng.random() < (0.75 if name in ALWAYS_EARLY else share)
    }


def draw_store_options(rng: random.Random) -> StoreOptions:
    """Choose the thresholds that are settings of the storage engine."""
    return StoreOptions(
        cache_bytes=rng.choice([0, 2000, 10**8]),
        checkpoint_log_bytes=rng.choice([2000, 20_000, 10**7]),
        slice_documents=rng.choice([1, 1, 3, 16]),
        compact_garbage_bytes=rng.choice([200, 10**6]),
        recent_bytes=rng.choice([2000, 10**6]),
        eager_documents=rng.choice([0, 0, 10_000]),
        unpaged_ratio=0,
    )


def draw_page_thresholds(rng: random.Random) -> dict[str, int]:
    """Choose values with which a few documents fill several pages."""
    names = ("blocks", "files", "indexes.btree", "pages", "repair")
    modules = tuple(f"psdb_store.{name}." for name in names)
    return {name: rng.choice(few) for name, few in THRESHOLDS.items() if name.startswith(modules)}


@contextlib.contextmanager
def shrunk(values: dict[str, int]) -> Iterator[None]:
    """Give thresholds other values throughout this process, in every module that imports them."""
    places = [
        (module, path.rpartition(".")[2], value)
        for path, value in values.items()
        for module in holders(path)
    ]
    before = [(module, name, getattr(module, name)) for module, name, _ in places]
    cache_bytes = DOCUMENT_CACHE.bytes_max
    try:
        for module, name, value in places:
            setattr(module, name, value)
        DOCUMENT_CACHE.bytes_max = values.get(DOCUMENT_CACHE_BYTES, cache_bytes)
        yield
    finally:
        for module, name, value in before:
            setattr(module, name, value)
        DOCUMENT_CACHE.bytes_max = cache_bytes


@functools.cache
def holders(path: str) -> list[ModuleType]:
    """Return the module that defines a constant, and those that import it by name."""
    module, _, name = path.rpartition(".")
    importers = [] if name.startswith("_") else _importers().get((module, name), [])
    found = [importlib.import_module(module)]
    return found + [holder for each in importers for holder in holders(f"{each}.{name}")]


@functools.cache
def _importers() -> dict[tuple[str, str], list[str]]:
    names = {path.rpartition(".")[2] for path in THRESHOLDS}
    public = [name for name in names if not name.startswith("_")]
    found: dict[tuple[str, str], list[str]] = {}
    for importer, file in modules().items():
        text = file.read_text(encoding="utf-8")
        for node in ast.parse(text).body if any(name in text for name in public) else ():
            if isinstance(node, ast.ImportFrom):
                for alias in node.names:
                    found.setdefault((node.module, alias.name), []).append(importer)
    return found
