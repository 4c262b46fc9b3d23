// Built-in functions and Node's calls, where QuickJS alone would give other values.
const save = (_id, value) => db.values.insertOne({ _id, value });

/(\d+)-/.test("12-ab");
save("between", ObjectId("00112233445566778899aabb"));
save("match", [RegExp.$1, RegExp.$2, RegExp.rightContext, "a1b2".replace(/(\d)/g, "_"), RegExp.$1]);
save("callback", "a1b2".replace(/(\d)/g, () => RegExp.$1 * 2));
save("types", [Long.ZERO, Long.MAX_VALUE, BinData(0, "aGk=").buffer.toString("hex")]);
save("subtype", Binary.createFromHexString("00".repeat(16), Binary.SUBTYPE_UUID));
save("clone", structuredClone({ a: [1, { b: new Date(5) }], m: new Map([["k", /a/i]]) }));

const texts = ["Jan. 5, 2020", "Feb 32 2020", "32 Jan 2020", "1/2/2020 25:00", "2020-01-01T24:01Z"];
for (const a of ["00", "01", "12", "13", "31", "32", "99"]) {
  for (const b of ["00", "02", "13", "31", "32"]) {
    for (const mark of "-/.") texts.push([a, b, 2020].join(mark), [2020, a, b].join(mark));
  }
}
for (const text of texts) save(text, +new Date(text));

let seed = 1;
const random = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
const comparators = [(a, b) => (a.n > b.n ? -1 : 1), (a, b) => a.n > b.n, (a, b) => a.n - b.n];
for (const length of [0, 1, 3, 20, 63, 64, 65, 129, 500, 3000]) {
  for (const limit of [3, 1000]) {
    const rows = Array.from({ length }, (_, at) => (random(40) ? { at, n: random(limit) } : { at }));
    save(`${length} ${limit}`, comparators.map((one) => [...rows].sort(one).map((row) => row.at)));
  }
}
save("holes", Object.entries([3, , undefined, 1].sort((a, b) => a - b)));

fs.mkdirSync("out/a", { recursive: true });
require("node:fs").writeFileSync("out/é.json", EJSON.stringify([{ at: new Date(5), s: "Zoë" }]));
fs.appendFileSync("out/é.json", "\r\n");
save("file", [EJSON.parse(fs.readFileSync("out/é.json", "utf8")), fs.readFileSync("out/é.json")]);
save("parsed", JSON.parse(fs.readFileSync("out/é.json"))[0].s);
save("list", [fs.readdirSync("out"), fs.existsSync("no"), fs.statSync("out/a").isDirectory()]);
save("arguments", process.argv.slice(3));
save("server", db.values.find({ $where: function () { return typeof this.value === "string"; } }).count());

db.values.createSearchIndex("words", { mappings: { dynamic: true } });
save("search", db.values.getSearchIndexes("words").map((one) => one.latestDefinition));
db.setLogLevel(1, "replication.election");
save("level", db.setLogLevel(0).was.replication.election);
db.orders.insertMany(Array.from({ length: 300 }, (_, _id) => ({ _id })));
sh.shardCollection("test.orders", { _id: 1 });
save("distribution", JSON.stringify(db.orders.getShardDistribution()));
save("analyzer", db.orders.configureQueryAnalyzer({ mode: "full", samplesPerSecond: 5 }).newConfiguration);
save("key", db.orders.analyzeShardKey({ _id: 1 }).keyCharacteristics.numDistinctValues);
save("metadata", [db.checkMetadataConsistency().toArray(), db.orders.checkMetadataConsistency().toArray()]);
