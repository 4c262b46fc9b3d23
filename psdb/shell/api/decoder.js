// Decoding of BSON. As in mongosh, 32-bit integers and doubles both become numbers.

const { fromUtf8 } = require("text");
const types = require("types");

// The original of each decoded RegExp, which cannot hold every option or spelling of a pattern.
const storedPatterns = new WeakMap();

class Reader {
  constructor(base64) {
    this.text = atob(base64);
    this.bytes = Uint8Array.fromBase64(base64);
    this.view = new DataView(this.bytes.buffer);
    this.position = 0;
  }

  // Advance, and return the previous position.
  skip(size) {
    return (this.position += size) - size;
  }
  take(size) {
    return this.bytes.slice(this.skip(size), this.position);
  }
  int32() {
    return this.view.getInt32(this.skip(4), true);
  }
  long() {
    return new types.Long(this.int32(), this.int32());
  }
  cstring() {
    return this.string(this.text.indexOf("\0", this.position) - this.position + 1);
  }
  string(size = this.int32()) {
    return fromUtf8(this.text.slice(this.skip(size), this.position - 1));
  }

  entries() {
    const entries = [];
    this.skip(4);
    for (let type; (type = this.bytes[this.position++]);) {
      entries.push([this.cstring(), DECODERS[type](this)]);
    }
    return entries;
  }

  document() {
    return Object.fromEntries(this.entries());
  }
  objectId() {
    return new types.ObjectId(this.take(12).toHex());
  }

  binary() {
    const size = this.int32();
    const subtype = this.bytes[this.position++];
    const binary = new types.Binary(this.take(size).subarray(subtype === 2 ? 4 : 0), subtype);
    return subtype === 4 && size === 16 ? binary.toUUID() : binary;
  }

  regex() {
    const stored = new types.BSONRegExp(this.cstring());
    stored.options = this.cstring();
    const flags = stored.options.replace(/[^ims]/g, "").replace("s", "g");
    try {
      const regex = new RegExp(stored.pattern, flags);
      storedPatterns.set(regex, stored);
      return regex;
    } catch {
      // the server has syntax that JavaScript lacks
      return stored;
    }
  }

  codeWithScope() {
    this.skip(4);
    return new types.Code(this.string(), this.document());
  }
}

const DECODERS = {
  0x01: (reader) => reader.view.getFloat64(reader.skip(8), true),
  0x02: (reader) => reader.string(),
  0x03: (reader) => types.DBRef.orDocument(reader.document()),
  0x04: (reader) => reader.entries().map((entry) => entry[1]),
  0x05: (reader) => reader.binary(),
  0x06: () => undefined,
  0x07: (reader) => reader.objectId(),
  0x08: (reader) => reader.bytes[reader.position++] !== 0,
  0x09: (reader) => new Date(Number(reader.view.getBigInt64(reader.skip(8), true))),
  0x0a: () => null,
  0x0b: (reader) => reader.regex(),
  0x0c: (reader) => new types.DBRef(reader.string(), reader.objectId()),
  0x0d: (reader) => new types.Code(reader.string()),
  0x0e: (reader) => reader.string(),
  0x0f: (reader) => reader.codeWithScope(),
  0x10: (reader) => reader.int32(),
  0x11: (reader) => new types.Timestamp(reader.long()),
  0x12: (reader) => reader.long(),
  0x13: (reader) => new types.Decimal128(reader.take(16)),
  0x7f: () => new types.MaxKey(),
  0xff: () => new types.MinKey(),
};

exports.decode = (base64) => new Reader(base64).document();
exports.storedPatterns = storedPatterns;
