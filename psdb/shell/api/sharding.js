// `sh`: the helpers for the sharded cluster of the current connection.

const { optionsOf } = require("arguments");
const { invalid } = require("errors");
const { refusingMissing } = require("refusals");

const config = () => db.getSiblingDB("config");
const run = (command, options) => db.adminCommand({ ...command, ...optionsOf(options) });

function setBalancing(ns, isEnabled) {
  const change = { $set: { noBalance: !isEnabled } };
  return config().collections.updateOne({ _id: ns }, change, { w: "majority" });
}

function describeCollection({ _id: ns, uuid, key, unique, noBalance }) {
  const chunkMetadata = config()
    .chunks.aggregate([
      { $match: { uuid } },
      { $group: { _id: "$shard", count: { $sum: 1 } } },
      { $sort: { _id: 1 } },
      { $project: { _id: 0, shard: "$_id", nChunks: "$count" } },
    ])
    .toArray();
  const tags = config().tags.find({ ns }, { _id: 0, tag: 1, min: 1, max: 1 }).toArray();
  return [ns, { shardKey: key, unique, balancing: !noBalance, chunkMetadata, tags }];
}

const truncated = (number) => Math.floor(number * 100) / 100;
const ratio = (part, whole) => (whole ? part / whole : 0);

function sizeText(bytes) {
  if (bytes < 2 ** 10) return `${Math.floor(bytes)}B`;
  if (bytes < 2 ** 20) return `${Math.floor(bytes / 2 ** 10)}KiB`;
  return bytes < 2 ** 30 ? `${truncated(bytes / 2 ** 20)}MiB` : `${truncated(bytes / 2 ** 30)}GiB`;
}

// The result of `getShardDistribution`, without the orphaned documents that migrations have left.
exports.distributionOf = (collection) => {
  const catalog = collection.getDB().getSiblingDB("config");
  const entry = catalog.collections.findOne({ _id: collection.getFullName() });
  if (!entry) throw invalid(`Collection ${collection.getName()} is not sharded`);
  const parts = collection
    .aggregate([{ $collStats: { storageStats: {} } }])
    .toArray()
    .map(({ shard, storageStats: { size, count = 0, avgObjSize = 0, numOrphanDocs = 0 } }) => ({
      shard,
      size: size - numOrphanDocs * avgObjSize,
      docs: count - numOrphanDocs,
      chunks: catalog.chunks.countDocuments({ uuid: entry.uuid, shard }),
    }));
  const total = (field) => parts.reduce((sum, part) => sum + part[field], 0);
  const result = {};
  const Totals = { data: sizeText(total("size")), docs: total("docs"), chunks: total("chunks") };
  for (const { shard, size, docs, chunks } of parts) {
    result[`Shard ${shard} at ${catalog.shards.findOne({ _id: shard })?.host}`] = {
      data: sizeText(size),
      docs,
      chunks,
      "estimated data per chunk": sizeText(ratio(size, chunks)),
      "estimated docs per chunk": Math.floor(ratio(docs, chunks)),
    };
    Totals[`Shard ${shard}`] = [
      `${truncated(100 * ratio(size, total("size")))} % data`,
      `${truncated(100 * ratio(docs, total("docs")))} % docs in cluster`,
      `${sizeText(ratio(size, docs))} avg obj size on shard`,
    ];
  }
  return { ...result, Totals };
};

const sh = refusingMissing("sh", {
  addShard: (address) => run({ addShard: address }),
  listShards: () => run({ listShards: 1 }).shards,
  enableSharding: (name, primaryShard) => run({ enableSharding: name }, { primaryShard }),

  shardCollection: (ns, key, unique, options) =>
    run({ shardCollection: ns, key }, typeof unique === "object" ? unique : { unique, ...options }),
  reshardCollection: (ns, key, unique, options) =>
    run(
      { reshardCollection: ns, key },
      typeof unique === "object" ? unique : { unique, ...options },
    ),
  moveCollection: (ns, toShard) => run({ moveCollection: ns, toShard }),
  unshardCollection: (ns, toShard) => run({ unshardCollection: ns }, { toShard }),

  moveChunk: (ns, find, to) => run({ moveChunk: ns, find, to }),
  splitAt: (ns, middle) => run({ split: ns, middle }),
  splitFind: (ns, find) => run({ split: ns, find }),

  addShardToZone: (shard, zone) => run({ addShardToZone: shard, zone }),
  removeShardFromZone: (shard, zone) => run({ removeShardFromZone: shard, zone }),
  updateZoneKeyRange: (ns, min, max, zone) => run({ updateZoneKeyRange: ns, min, max, zone }),
  removeRangeFromZone: (ns, min, max) => sh.updateZoneKeyRange(ns, min, max, null),
  addShardTag: (shard, zone) => sh.addShardToZone(shard, zone),
  addTagRange: (ns, min, max, zone) => sh.updateZoneKeyRange(ns, min, max, zone),

  balancerCollectionStatus: (ns) => run({ balancerCollectionStatus: ns }),
  disableBalancing: (ns) => setBalancing(ns, false),
  enableBalancing: (ns) => setBalancing(ns, true),
  getBalancerState: () => sh.isBalancerRunning().mode !== "off",
  isBalancerRunning: () => run({ balancerStatus: 1 }),
  setBalancerState: (isOn) => (isOn ? sh.startBalancer() : sh.stopBalancer()),
  startBalancer: (maxTimeMS) => run({ balancerStart: 1 }, { maxTimeMS }),
  stopBalancer: (maxTimeMS) => run({ balancerStop: 1 }, { maxTimeMS }),

  status() {
    if (db.hello().msg !== "isdbgrid") throw invalid("sh.status() needs a connection to a router");
    const { mode, inBalancerRound } = sh.isBalancerRunning();
    const sharded = config()
      .collections.find({ unsplittable: { $ne: true } })
      .toArray();
    const databases = config()
      .databases.find()
      .sort({ _id: 1 })
      .map((database) => {
        const own = sharded.filter((one) => one._id.startsWith(`${database._id}.`));
        return { database, collections: Object.fromEntries(own.map(describeCollection)) };
      });
    const balancer = {
      "Currently enabled": mode === "off" ? "no" : "yes",
      "Currently running": inBalancerRound ? "yes" : "no",
    };
    return { shards: sh.listShards(), balancer, databases: databases.toArray() };
  },
});

exports.sh = sh;
