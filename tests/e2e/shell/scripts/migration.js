use("bank");
const { accounts } = db;
const note = (value) => db.notes.insertOne({ value });

accounts.insertMany(Array.from({ length: 250 }, (_, _id) => ({ _id, n: _id % 7, tags: ["a", "b"] })));
note(accounts.updateOne({ _id: 900 }, { $set: { n: 1 } }, { upsert: true, w: 1 }));
note(accounts.updateMany({ n: 2 }, { $set: { "tags.$[t]": "c" } }, { arrayFilters: [{ t: "a" }] }));
note(accounts.updateMany({ n: 3 }, [{ $set: { m: "$$x" } }], { let: { x: 1 }, multi: true }));
note(accounts.replaceOne({ _id: 1 }, { n: 50 }, { hint: { _id: 1 }, maxTimeMS: 60000 }));
note(accounts.findOneAndUpdate({}, { $inc: { n: 1 } }, { sort: { n: "desc" }, returnNewDocument: true }));
note(accounts.findOneAndDelete({ n: 4 }, { projection: { n: 1 } }));
note(accounts.deleteMany({ tags: "C" }, { collation: { locale: "en", strength: 1 } }));
note(accounts.countDocuments({ tags: { $elemMatch: { $regex: "^a" } } }, { skip: 1 }));
note([accounts.distinct("n"), accounts.find().skip(5).itcount(), accounts.estimatedDocumentCount()]);
note(accounts.find({}, { n: 1 }).sort({ n: -1, _id: 1 }).limit(3).map((one) => one._id).toArray());
note(accounts.bulkWrite([
  { insertOne: { document: { _id: 901 } } },
  { updateOne: { filter: { _id: 902 }, update: { $set: { n: 0 } }, upsert: true } },
  { deleteMany: { filter: { n: 5 } } },
]));

const bulk = accounts.initializeUnorderedBulkOp();
for (const { _id, n } of accounts.find({ n: 6 }).batchSize(10)) {
  bulk.find({ _id }).updateOne({ $set: { share: n / 4 } });
}
note(bulk.execute());
accounts.aggregate([{ $group: { _id: "$n" } }, { $sort: { _id: 1 } }, { $out: "kinds" }]);
db.kinds.renameCollection("categories");
note(db.kinds.drop({ writeConcern: { w: 1 } }));

const session = db.getMongo().startSession();
const inside = session.getDatabase("bank").accounts;
session.startTransaction({ readConcern: { level: "snapshot" }, writeConcern: { w: "majority" } });
note(inside.find().toArray().length);
inside.deleteMany({});
note([inside.countDocuments(), accounts.countDocuments()]);
session.abortTransaction();
session.withTransaction(() => { inside.updateOne({ _id: 0 }, { $inc: { n: 100 } }); });
note(inside.findOne({ _id: 0 }));
session.endSession();

finish();
function finish() {
  if (accounts.countDocuments()) quit();
}
accounts.drop();

// Objects that a bulk write changes, or that change while it is built.
const parent = { tags: ["first"] };
const reusing = db.reused.initializeOrderedBulkOp();
reusing.insert(parent);
parent.tags.push("later");
const reusedChange = { $set: { parent: parent._id } };
for (const _id of [1, 2]) {
  reusedChange.$set.n = _id;
  reusing.find({ _id }).upsert().updateOne(reusedChange);
}
reusing.execute();
db.reused.insertOne({
  isEmpty: Object.keys(parent._id).length === 0,
  names: ["b", "A", "a", "é", "z", "_"].sort((a, b) => a.localeCompare(b)),
  totals: [1234567.8912, -1000, 12].map((n) => n.toLocaleString()),
});
