"""Aggregation pipelines.

A stage that depends on the order of its input is preceded by a `$sort` without ties. Computed
fields reuse the names of the stored fields of their type, so that later stages find operands.
"""

from __future__ import annotations

from parity.generators import datasets
from parity.generators.expressions import (
    ANY,
    ARRAY,
    BOOL,
    DATE,
    INT,
    NUMBER,
    OBJECT,
    STRING,
    UNITS,
    each,
)
from parity.generators.grammar import Repeat, Weighted
from psdb.compat.cases import Effect, Leeway, Step

OPERAND = Weighted((5, "~fieldReference"), (1, ANY))
SUMMAND = Weighted((4, ("$i", "$n", "$n", "$o.x", 1)), (1, "$v"), (1, NUMBER))
COMPUTED = Weighted(
    (5, ({"i": INT}, {"n": NUMBER}, {"s": STRING}, {"d": DATE}, {"b": BOOL}, {"a": ARRAY})),
    (4, {"~computedPath": ANY}),
    (0.5, {"~computedPath": ("$$REMOVE", {"$cond": [BOOL, "$$REMOVE", "$i"]})}),
)
SORT_BY = {"~scalarPath": "~direction", "_id": "~direction"}
COMMUTATIVE_ACCUMULATORS = (
    each(("$sum", "$sum", "$avg"), SUMMAND),
    each(("$sum", "$avg"), SUMMAND),
    each(("$min", "$max"), OPERAND),
    ({"$count": {}}, each(("$stdDevPop", "$stdDevSamp"), ("$i", "$o.x"))),
    each(("$minN", "$maxN"), {"input": OPERAND, "n": "~count"}),
    (
        {"$median": {"input": ("$i", "$o.x"), "method": "approximate"}},
        {"$percentile": {"input": "$i", "p": [0.1, 0.75], "method": "approximate"}},
    ),
)
RANKING_ACCUMULATORS = (
    each(("$top", "$bottom"), {"sortBy": SORT_BY, "output": OPERAND}),
    each(("$topN", "$bottomN"), {"sortBy": SORT_BY, "output": OPERAND, "n": "~count"}),
)
ORDERED_ACCUMULATORS = (
    each(("$first", "$last", "$push", "$push"), OPERAND),
    each(("$firstN", "$lastN"), {"input": OPERAND, "n": "~count"}),
    ({"$mergeObjects": ("$o", OBJECT)}, {"$concatArrays": {"$ifNull": ["$a", []]}}),
)
SET_ACCUMULATORS = ({"$addToSet": OPERAND}, {"$setUnion": {"$ifNull": ["$a", []]}})
SORT_SET = {"$set": {"a": {"$sortArray": {"input": "$a", "sortBy": 1}}}}
SCALAR_KEY = Weighted(
    (6, ("$k", "$i", "$b", "$s", "$o.x", "$n", "$d", None)),
    (2, {"x": ("$k", "$b"), "y": ("$s", "$i", "$q")}),
    (1, (INT, BOOL, STRING)),
)
DOCUMENT_WINDOW = {"documents": (["unbounded", "current"], [-1, 1], [0, "unbounded"], [-2, -1])}
WINDOW_FUNCTIONS = Weighted(
    (6, {"...": (*COMMUTATIVE_ACCUMULATORS, *ORDERED_ACCUMULATORS), "window?": DOCUMENT_WINDOW}),
    (2, {"...": COMMUTATIVE_ACCUMULATORS, "window": {"range": ([-2, 0], [-1, 3], [1, 2.5])}}),
    (1, {"...": RANKING_ACCUMULATORS, "window": DOCUMENT_WINDOW}),
    (2, each(("$rank", "$denseRank", "$documentNumber"), {})),
    (1, {"$shift": {"output": OPERAND, "by": (-1, 1, 2), "default?": "~int"}}),
    (1, ({"$locf": OPERAND}, {"$linearFill": ("$i", "$o.x")})),
    (1, {"$expMovingAvg": ({"input": "$i", "N": "~count"}, {"input": "$i", "alpha": 0.25})}),
    (1, {"...": each(("$derivative", "$integral"), {"input": "$_id"}), "window": DOCUMENT_WINDOW}),
    (1, {"...": each(("$covariancePop", "$covarianceSamp"), ["$i", "$k"])}),
    (0.5, {"$minMaxScaler": ("$_id", {"input": "$_id", "min": 1, "max": 5})}),
)
PARTITION = {"partitionBy?": ("$b", "$k", {"$mod": ["$_id", 2]})}
JOIN_FIELDS = (
    {"localField": ("i", "k", "a", "r.x", "n"), "foreignField": ("_id", "i", "k", "a", "o.x")},
    {"localField": "~path", "foreignField": "~path"},
    {"localField": ("s", "r.y"), "foreignField": "s"},
)
CORRELATED = {"$expr": each(("$eq", "$eq", "$lt", "$gte"), ["~fieldReference", "$$x"])}
SUBPIPELINE = [Repeat({"$match": "~filter"}, 0, 1), {"$sort": "~sort"}, {"$project": {"i": 1}}]
FOREIGN = Weighted((6, "f"), (1, "c"), (1, "view"), (0.3, "absent"))
INLINE = {"pipeline": [{"$documents": [Repeat({"i": "~int", "v": "~value"}, 0, 2)]}]}
JOINED_IDS = {"$set": {"j": {"$sortArray": {"input": "$j._id", "sortBy": 1}}}}
GRAPH = {
    "from": FOREIGN,
    "startWith": ("$i", "$a", "$v"),
    "connectFromField": ("i", "a", "r.x", "v"),
    "connectToField": ("_id", "k", "a"),
    "as": "j",
    "maxDepth?": (0, 1, 2),
    "depthField?": "depth",
    "restrictSearchWithMatch?": "~predicate",
}
PROJECTIONS = (
    {"$project": "~inclusion"},
    {"$project": {"...": Repeat({"~path": 0}, 1, 2)}},
    {"$unset": ("~path", ["~field", "o.x"])},
    each(("$set", "$addFields"), {"...": Repeat(COMPUTED, 1, 2)}),
    each(("$set", "$addFields"), {"...": Repeat(COMPUTED, 1, 2)}),
    (
        {"$replaceRoot": {"newRoot": {"$mergeObjects": [{"_id": "$_id"}, OBJECT, "$$ROOT"]}}},
        {"$replaceWith": {"_id": "$_id", "i": "$o.x", "v": OPERAND}},
        {"$redact": {"$cond": [{"$eq": ["$x", "~int"]}, "$$PRUNE", ("$$DESCEND", "$$KEEP")]}},
    ),
)
UNWIND = (
    ("$a", "$r", "$v", "$o.z"),
    {
        "path": ("$a", "$r", "$v", "$v.y"),
        "preserveNullAndEmptyArrays?": True,
        "includeArrayIndex?": "q",
    },
)
MALFORMED_STAGES = (
    *each(("$limit", "$skip", "$count", "$unwind", "$sort", "$project", "$unset"), "~value"),
    *each(("$group", "$lookup", "$sample", "$bucket", "$facet", "$replaceRoot"), "~value"),
    {"$group": {"_id": None, "n": ({"$sum": [1, 2]}, {"$unknown": 1}, 1)}},
    {"$project": ({"i": 1, "s": 0}, {"o": 1, "o.x": 1}, {"$i": 1}, {"e": "$$unknown"})},
)
RULES = {
    "computedPath": ("v", "w", "e", "e", "o.z", "r.z", "e.x", "v.x"),
    "inclusion": {"...": Repeat(({"~field": 1}, {"~field": 1}, {"~path": 1}, COMPUTED), 1, 4)},
}


class Pipeline:
    """A pipeline under construction.

    Attributes:
        ordered: Whether the order of the documents is specified at this point.
        keyed: Whether `_id` is a unique scalar at this point, so that a sort can avoid ties.
        numbered: Whether `_id` is still the number of the stored document.
        leeway: What is unspecified in the result.
    """

    def __init__(self, source, *, collated):
        self.source, self.collated = source, collated
        self.stages = []
        self.ordered, self.keyed, self.numbered = False, True, True
        self.leeway = set()

    def add(self, *templates):
        self.stages += self.source.expand(list(templates))

    def establish_order(self):
        """Sort if necessary, and return whether the order is now specified."""
        if not self.ordered and self.keyed:
            self.sort()
        return self.ordered

    def match(self):
        self.add({"$match": Weighted((9, "~filter"), (1, {"$expr": BOOL}))})

    def project(self):
        self.add(PROJECTIONS)

    def sort(self):
        if self.keyed:
            self.add({"$sort": "~sort"})
            self.ordered = True

    def slice(self):
        if self.establish_order():
            self.add(Repeat(({"$limit": (3, 5, 8)}, {"$skip": "~count"}), 1, 2))

    def unwind(self):
        self.add({"$unwind": UNWIND})
        self.keyed = self.numbered = False

    def _accumulator(self):
        """Return a template of the accumulators whose result is specified at this point."""
        if self.collated or self.source.chance(0.4):
            self.establish_order()
        self.leeway.add(Leeway.ROUNDING)
        if not self.ordered:
            self.leeway.add(Leeway.NUMBER_TYPE)
        return Weighted(
            (6, COMMUTATIVE_ACCUMULATORS),
            (self.keyed, RANKING_ACCUMULATORS),
            (6 * self.ordered, ORDERED_ACCUMULATORS),
        )

    def group(self):
        accumulator = self._accumulator()
        if self.collated and not self.ordered:
            return
        scalar = self.source.chance(0.8)
        group = {"_id": SCALAR_KEY if scalar else OPERAND, "v": accumulator, "w?": accumulator}
        group["i?"] = {"$sum": 1}
        if self.source.chance(0.15):
            self.add({"$group": group | {"a": SET_ACCUMULATORS}}, SORT_SET)
        else:
            self.add({"$group": group})
        self.ordered, self.keyed, self.numbered = False, scalar, False

    def bucket(self):
        output = {"v": self._accumulator(), "i": {"$sum": 1}}
        if self.collated and not self.ordered:
            return
        fixed = {"groupBy": ("$i", "$n", "$v"), "boundaries": ([0, 3, 6], [-1, 0.5, 2, 100])}
        automatic = {"groupBy": ("$i", "$n", "$d"), "buckets": "~count"}
        rounded = {"groupBy": {"$abs": {"$ifNull": ["$i", 1]}}, "buckets": "~count"}
        rounded["granularity"] = ("R5", "R20", "1-2-5", "E12", "POWERSOF2")
        self.add(
            (
                {"$bucket": fixed | {"default": ("other", -5), "output?": output}},
                {
                    "$bucketAuto": (
                        automatic,
                        automatic | {"output": {"n": {"$max": "$k"}}},
                        rounded,
                    )
                },
            )
        )
        self.ordered, self.keyed, self.numbered = True, False, False

    def count(self):
        self.add(({"$count": "i"}, {"$sortByCount": ("$i", "$b", "$o.x", {"$type": "$v"})}))
        self.leeway.add(Leeway.NUMBER_TYPE)
        self.ordered = self.keyed = self.numbered = False

    def lookup(self):
        join = {"from": FOREIGN, "as": "j"}
        correlated = {"let": {"x": OPERAND}, "pipeline": [{"$match": CORRELATED}, *SUBPIPELINE]}
        form = self.source.random.randrange(5)
        if form == 0:
            self.add({"$lookup": join | {"...": JOIN_FIELDS}}, {"$unwind": "$j"})
            self.add({"$project": {"i": 1, "v": "$j._id", "s": "$j.s"}})
            self.ordered = self.keyed = self.numbered = False
        elif form == 1:
            self.add({"$lookup": join | {"...": ({}, JOIN_FIELDS), "pipeline": SUBPIPELINE}})
        elif form == 2:
            self.add({"$lookup": join | correlated})
        else:
            self.add({"$lookup": join | {"...": JOIN_FIELDS}}, JOINED_IDS)

    def graph_lookup(self):
        self.add({"$graphLookup": GRAPH}, {"$set": {"e": {"$sum": "$j.depth"}}}, JOINED_IDS)

    def union(self):
        self.add({"$unionWith": (FOREIGN, {"coll": FOREIGN, "pipeline": SUBPIPELINE}, INLINE)})
        self.ordered = self.keyed = self.numbered = False

    def window(self):
        if not self.numbered:
            return
        fields = PARTITION | {"sortBy": {"_id": 1}}
        output = {"v": WINDOW_FUNCTIONS, "e?": WINDOW_FUNCTIONS}
        if self.source.chance(0.2):
            frame = {"range": ([-40, 0], ["unbounded", 1], [-1, 400]), "unit": UNITS[:6]}
            by_time = {"v": {"...": COMMUTATIVE_ACCUMULATORS, "window": frame}}
            ranks = {"v": each(("$rank", "$denseRank"), {})}
            self.add(
                {"$match": {"d": {"$type": "date"}}},
                {
                    "$setWindowFields": (
                        PARTITION | {"sortBy": {"d": 1}, "output": by_time},
                        PARTITION | {"sortBy": {"~scalarPath": "~direction"}, "output": ranks},
                    )
                },
            )
        elif self.source.chance(0.1):
            sets = {"a": {"...": SET_ACCUMULATORS, "window?": DOCUMENT_WINDOW}}
            self.add({"$setWindowFields": fields | {"output": sets}}, SORT_SET)
        else:
            self.add({"$setWindowFields": fields | {"output": output}})
        self.leeway |= {Leeway.ROUNDING, Leeway.NUMBER_TYPE}
        self.ordered = False

    def fill(self):
        if not self.numbered:
            return
        methods = {"i": {"method": ("locf", "linear")}, "v?": {"value": OPERAND}}
        bounds = ("full", "partition", [0, 6])
        densify = {"field": "_id", "range": {"step": (1, 2, 0.5), "bounds": bounds}}
        if self.source.chance(0.15):
            years = {"step": (3, 20), "unit": ("year", "quarter"), "bounds": "full"}
            self.add({"$project": {"d": 1}}, {"$densify": {"field": "d", "range": years}})
            self.keyed = self.numbered = False
        elif self.source.chance(0.6):
            self.add({"$fill": PARTITION | {"sortBy": {"_id": 1}, "output": methods}})
        else:
            self.add({"$project": {"b": 1}}, {"$densify": densify | {"partitionByFields": ["b"]}})
            if self.stages[-1]["$densify"]["range"]["bounds"] == "full":
                del self.stages[-1]["$densify"]["partitionByFields"]
            self.keyed = self.numbered = False
        self.ordered = False

    def facet(self):
        if not self.establish_order():
            return
        branches = {}
        for name in ("r", "v"):
            branch = Pipeline(self.source, collated=self.collated)
            branch.ordered, branch.keyed, branch.numbered = True, self.keyed, self.numbered
            self.source.random.choice((branch.match, branch.slice, branch.group, branch.project))()
            if not branch.establish_order():
                branch.add({"$count": "i"})
            branches[name] = branch.stages
            self.leeway |= branch.leeway
        self.stages.append({"$facet": branches})
        self.keyed = self.numbered = False

    def sample(self):
        self.add(({"$sample": {"size": 5000}}, {"$match": {"$sampleRate": 1}}))
        self.ordered = False

    def malformed(self):
        is_ordered = self.establish_order()
        self.add(MALFORMED_STAGES)
        if not is_ordered and self.stages[-1].keys() & {"$limit", "$skip"}:
            self.add({"$count": "i"})  # the stage may be valid, and then selects arbitrarily
        self.ordered = self.keyed = self.numbered = False

    def command(self, collection):
        return {"aggregate": collection, "pipeline": self.stages, "cursor": {}}

    def step(self, command):
        order = () if self.ordered else (Leeway.ORDER,)
        if has_ties(self.stages):
            self.leeway.add(Leeway.NUMBER_TYPE)
        return Step(command, leeway=(*sorted(self.leeway), *order, Leeway.SCAN_ORDER))


def has_ties(stages):
    """Return whether the stages use `$minN` or `$maxN`, which order equal numbers arbitrarily."""
    text = repr(stages)
    return "$minN" in text or "$maxN" in text


STAGE_WEIGHTS = {
    Pipeline.match: 14,
    Pipeline.project: 18,
    Pipeline.sort: 5,
    Pipeline.slice: 5,
    Pipeline.unwind: 6,
    Pipeline.group: 12,
    Pipeline.bucket: 3,
    Pipeline.count: 2,
    Pipeline.lookup: 6,
    Pipeline.graph_lookup: 1.5,
    Pipeline.union: 1.5,
    Pipeline.window: 5,
    Pipeline.fill: 2,
    Pipeline.facet: 1.5,
    Pipeline.sample: 0.5,
    Pipeline.malformed: 1,
}


def collections(source, sharded):
    main = datasets.collection(source, "c", 9, sharded=sharded)
    foreign = datasets.collection(
        source, "f", 6, sharded=sharded and source.chance(0.5), options=main.options
    )
    return main, foreign, datasets.view(source, foreign)


def pipeline(source, shared):
    options = source.expand(Weighted((19, {}), (1, {"collation": "~collation"})))
    built = Pipeline(source, collated="collation" in options | shared[0].options)
    count = source.random.choice((1, 2, 2, 3, 3, 4))
    for add in source.random.choices(list(STAGE_WEIGHTS), STAGE_WEIGHTS.values(), k=count):
        add(built)
        if Leeway.ROUNDING in built.leeway and source.chance(0.5):
            break
    command = built.command(source.expand(Weighted((12, "c"), (1, "view")))) | options
    if source.chance(0.1):
        command["cursor"] = {"batchSize": 2}
    return [built.step(command)], Effect.NONE


def expression_collections(source, sharded):
    return (datasets.collection(source, "c", 5, sharded=sharded, options={}),)


def expression(source, shared):
    stages = source.expand([{"$project": {"e": ANY}}])
    command = {"aggregate": "c", "pipeline": stages, "cursor": {}}
    leeway = [Leeway.ORDER]
    if shared[0].shard_key:
        leeway.append(Leeway.SCAN_ORDER)
    if any(name in repr(stages) for name in ("$sum", "$avg", "$stdDev")):
        leeway.append(Leeway.ROUNDING)
    if has_ties(stages):
        leeway.append(Leeway.NUMBER_TYPE)
    return [Step(command, leeway=tuple(leeway))], Effect.NONE


def output(source, _shared):
    """Return a pipeline that writes with `$merge` or `$out`, and a read of its target."""
    matched = ("replace", "keepExisting", "merge", [{"$set": {"e": "$$new.i"}}])
    merge = {"into": "f", "whenMatched?": matched, "whenNotMatched?": ("insert", "discard")}
    last = source.expand(Weighted((3, {"$merge": merge}), (1, ({"$out": "t"}, {"$merge": "t"}))))
    stages = source.expand([Repeat({"$match": "~filter"}, 0, 1), Repeat(PROJECTIONS, 0, 1)])
    write = Step(
        {"aggregate": "c", "pipeline": [*stages, last], "cursor": {}}, leeway=(Leeway.SCAN_ORDER,)
    )
    creates = "t" in last.values()
    contents = Step({"find": "t" if creates else "f"}, leeway=(Leeway.ORDER,))
    return [write, contents], Effect.CATALOG if creates else Effect.DOCUMENTS


def large_collections(source, sharded):
    return (datasets.collection(source, "c", datasets.LARGE_SIZE, sharded=sharded, options={}),)


def large_scan(source, _shared):
    """Return a query with a small result over thousands of documents."""
    built = Pipeline(source, collated=False)
    built.add(Repeat({"$match": "~filter"}, 0, 1))
    form = source.random.randrange(4)
    if form == 0:
        find = {"find": "c", "filter": "~filter", "sort": "~sort", "limit": 7, "skip?": 150}
        return [Step(source.expand(find), leeway=(Leeway.SCAN_ORDER,))], Effect.NONE
    if form == 1:
        return [Step(source.expand({"count": "c", "query": "~filter"}))], Effect.NONE
    if source.chance(0.3):
        built.add(({"$unwind": ("$a", "$r")}, {"$set": ({"i": INT}, {"b": BOOL})}))
    # Sums of extreme values would depend on the order of the terms.
    summand = ("$i", "$o.x", 1, {"$multiply": ["$i", "$k"]}, {"$divide": ["$i", 4]})
    accumulator = (each(("$sum", "$avg"), summand), each(("$min", "$max"), "~fieldReference"))
    built.add({"$group": {"_id": SCALAR_KEY, "v": accumulator, "w?": accumulator}})
    built.leeway |= {Leeway.ROUNDING, Leeway.NUMBER_TYPE}
    return [built.step(built.command("c"))], Effect.NONE
