const db = db.getSiblingDB(process.env.APP_DATABASE);
const note = (value) => db.notes.insertOne({ value });

db.createRole({ role: "clerk", privileges: [], roles: ["read"] });
db.grantPrivilegesToRole("clerk", [{ resource: { db: "shop", collection: "" }, actions: ["insert"] }]);
if (!db.getUser("ann")) db.createUser({ user: "ann", pwd: "first", roles: ["clerk"] }, { w: 1 });
db.grantRolesToUser("ann", ["dbAdmin"]);
db.revokeRolesFromUser("ann", ["clerk"]);
db.updateUser("ann", { customData: { desk: 4 } });
db.changeUserPassword("ann", "second");
note([db.auth("ann", "second"), db.getUsers().users.length, db.getRole("clerk").role]);

note(db.createCollection("items", { validator: { price: { $gte: 0 } }, collation: { locale: "en" } }));
db.createCollection("log", { capped: true, size: 4096, max: 5 });
db.createView("recent", "log", [{ $limit: 2 }]);
note(db.items.createIndex({ sku: 1, at: -1 }, { unique: true, background: true }));
note(db.items.createIndexes([{ a: 1 }, { place: "2dsphere" }], { sparse: true }));
note(db.fs.files.createIndex({ name: "text" }, { name: "names", weights: { name: 2 } }));
db.items.hideIndex("a_1");
db.items.dropIndex({ place: "2dsphere" });
note([db.log.isCapped(), db.items.getIndexKeys(), db.getCollectionNames().sort()]);

for (const attempt of [
  () => db.items.insertOne({ price: -1 }),
  () => db.items.insertMany([{ price: 1 }, { price: 2 }]),
  () => db.createUser({ user: "ann", pwd: "x", roles: [] }),
  () => db.runCommand({ nonsense: 1 }),
]) {
  try {
    attempt();
  } catch (error) {
    note([error.name, error.code, error.codeName, error.writeErrors?.length]);
  }
}
