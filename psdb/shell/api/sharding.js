// `sh`: the helpers for the sharded cluster of the current connection.

const { optionsOf } = require("arguments");
const { invalid, refusingOthers } = require("errors");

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

const sh = refusingOthers("sh", {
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
