// `rs`: the helpers for the replica set of the current connection.

const { documentOf, optionsOf } = require("arguments");
const { invalid } = require("errors");
const { print } = require("output");
const { refusingMissing } = require("refusals");

const rs = refusingMissing("rs", {
  conf: () => db.adminCommand("replSetGetConfig").config,
  config: () => rs.conf(),
  freeze: (seconds) => db.adminCommand({ replSetFreeze: seconds }),
  hello: () => db.hello(),
  initiate: (config = {}) => db.adminCommand({ replSetInitiate: config }),
  isMaster: () => db.isMaster(),
  secondaryOk: () => db.getMongo().setReadPref("primaryPreferred"),
  status: () => db.adminCommand("replSetGetStatus"),
  syncFrom: (host) => db.adminCommand({ replSetSyncFrom: host }),

  stepDown: (seconds = 60, secondaryCatchUpPeriodSecs = undefined) =>
    db.adminCommand({ replSetStepDown: seconds, ...optionsOf({ secondaryCatchUpPeriodSecs }) }),

  reconfig(config, options) {
    const { version, protocolVersion } = rs.conf();
    const next = {
      protocolVersion,
      ...documentOf(config, "the configuration"),
      version: version + 1,
    };
    return db.adminCommand({ replSetReconfig: next, ...options });
  },

  add(member, arbiterOnly) {
    const config = rs.conf();
    const _id = Math.max(...config.members.map((one) => one._id)) + 1;
    const fields = typeof member === "string" ? { host: member } : documentOf(member, "the member");
    config.members.push({ _id, ...fields, ...optionsOf({ arbiterOnly }) });
    return rs.reconfig(config);
  },

  addArb: (host) => rs.add(host, true),

  remove(host) {
    const config = rs.conf();
    const members = config.members.filter((one) => one.host !== host);
    if (members.length === config.members.length) throw invalid(`${host} is not a member`);
    return rs.reconfig({ ...config, members });
  },

  printReplicationInfo() {
    const oplog = db.getSiblingDB("local").getCollection("oplog.rs");
    const timeAt = ($natural) => oplog.findOne({}, { ts: 1 }, { sort: { $natural } })?.ts.t;
    const [first, last] = [timeAt(1), timeAt(-1)];
    if (first === undefined) throw invalid("the server has no oplog");
    const { size, maxSize } = oplog.stats();
    const hours = Math.round((last - first) / 36) / 100;
    return {
      "actual oplog size": `${Math.max(size, maxSize) / 2 ** 20} MB`,
      "configured oplog size": `${maxSize / 2 ** 20} MB`,
      "log length start to end": `${last - first} secs (${hours} hrs)`,
      "oplog first event time": String(new Date(first * 1000)),
      "oplog last event time": String(new Date(last * 1000)),
      now: Date(),
    };
  },

  printSecondaryReplicationInfo() {
    const { members } = rs.status();
    const newest = Math.max(...members.map((one) => one.optimeDate ?? 0));
    for (const { name, stateStr, optimeDate } of members) {
      if (stateStr === "PRIMARY" || stateStr === "ARBITER") continue;
      const lag = { syncedTo: optimeDate, replLag: `${(newest - optimeDate) / 1000} secs` };
      print(`source: ${name}`, optimeDate > 0 ? lag : stateStr);
    }
  },
});

exports.rs = rs;
