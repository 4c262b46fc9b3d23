// Usage: node client.js DRIVER_DIRECTORY URI OPTIONS. Writes two documents, and prints their values.
const { MongoClient } = require(process.argv[2]);

async function main(uri, options) {
  const client = await MongoClient.connect(uri, JSON.parse(options));
  client.on("connectionPoolCleared", () => process.exit(3));
  const db = client.db();
  const items = db.collection(`items${process.pid}`);
  await db.command({ isMaster: 1 });
  await items.insertMany([{ n: 1 }, { n: 2 }]);
  await db.command({ hello: 1 });
  await items.updateMany({}, { $inc: { n: 20 } });
  const found = await items.find().sort({ n: -1 }).batchSize(1).toArray();
  console.log(found.map((item) => item.n).join(" "));
  await client.close();
}

main(...process.argv.slice(3)).catch((error) => {
  console.error(error);
  process.exit(1);
});
