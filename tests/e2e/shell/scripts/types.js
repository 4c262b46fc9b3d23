// Every constructor, and a copy of each value that has been read back.
const id = ObjectId("65f0c0ffee0123456789abcd");
const uuid = UUID("00112233-4455-6677-8899-aabbccddeeff");
const values = [
  1, 1.0, 1.5, -0, 3e9, 2 ** 31, -(2 ** 31), NaN, -Infinity, 5n, true, null, undefined, "é\0😀",
  Double(1), Int32(7), NumberInt("5.7"), Long(5), Long(1, 2), NumberLong("9007199254740993"),
  Long("5").add(2).multiply(Long("-3")), Long(5) + 1, NumberInt(5) + 1, NumberDecimal("1.50"),
  Decimal128("-1E+6000"), id, id.getTimestamp(), `${id}`, ObjectId.createFromTime(5), uuid,
  BinData(0, "YQ=="), BinData(2, "YQ=="), HexData(128, "00ff"), MD5("00".repeat(16)),
  Binary.fromFloat32Array(new Float32Array([1.5])), new Uint8Array([1, 2]), Timestamp(4e9, 2),
  Timestamp({ t: 1, i: 2 }), MinKey, MaxKey(), /a\/b/im, BSONRegExp("a", "is"), Code("f()"),
  Code("x", { x: 1 }), DBRef("users", 1), DBRef("users", id, "other"), new Date(-7e13),
  [[], {}, [undefined]], { b: 1, 2: 1, a: { $oid: "text" } }, new Map([["2", 1], ["1", 2]]),
  JSON.parse('{"__proto__": 1}'), uuid.toString("hex"), id instanceof ObjectId, typeof db.values,
];
db.values.insertMany(values.map((value, _id) => ({ _id, value })));
db.values.find().forEach((document) => {
  db.copies.insertOne(document);
  if (document.value?.flags) return;
  const canonical = EJSON.stringify(document, { relaxed: false });
  const parsed = document.value?.a ? null : EJSON.parse(canonical, { relaxed: false });
  db.texts.insertOne({ canonical, relaxed: EJSON.stringify(document), parsed });
});
db.texts.insertOne({ json: JSON.stringify(db.values.findOne({ value: uuid })) });
