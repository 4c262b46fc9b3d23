// The part of Node's `Buffer` that converts the bytes of BSON values and files to and from text.

const { refusingMissing, unsupported } = require("refusals");
const { fromUtf8, toBinaryString, toUtf8 } = require("text");

const fromBinaryString = (text) => Uint8Array.fromBase64(btoa(text));

// For each encoding, the conversions to text and to bytes.
const ENCODINGS = {
  base64: [(bytes) => bytes.toBase64(), Uint8Array.fromBase64],
  hex: [(bytes) => bytes.toHex(), Uint8Array.fromHex],
  latin1: [toBinaryString, fromBinaryString],
  utf8: [(bytes) => fromUtf8(toBinaryString(bytes)), (text) => fromBinaryString(toUtf8(text))],
};

const OTHER_ENCODINGS = /^(ascii|base64url|binary|ucs2|utf16le)$/;

function conversions(encoding) {
  const name = String(encoding ?? "utf8")
    .toLowerCase()
    .replace("-", "");
  if (Object.hasOwn(ENCODINGS, name)) return ENCODINGS[name];
  if (OTHER_ENCODINGS.test(name)) throw unsupported(`the encoding ${encoding}`);
  throw new TypeError(`Unknown encoding: ${encoding}`);
}

class Buffer extends Uint8Array {
  toJSON() {
    return { type: "Buffer", data: [...this] };
  }
  toString(encoding, start = 0, end = this.length) {
    return conversions(encoding)[0](this.subarray(Math.max(start, 0), Math.max(end, 0)));
  }
}
refusingMissing("Buffer", Buffer.prototype);

// In Node, these methods also take text or several bytes.
for (const name of ["fill", "includes", "indexOf", "lastIndexOf"]) {
  const value = function (byte, ...range) {
    if (typeof byte !== "number") throw unsupported(`Buffer.${name}() of anything but a number`);
    return Uint8Array.prototype[name].call(this, byte & 255, ...range);
  };
  Object.defineProperty(Buffer.prototype, name, { value, writable: true });
}

exports.Buffer = Buffer;
exports.bytesOf = (text, encoding) => {
  if (typeof text !== "string") throw new TypeError(`expected a string, not ${typeof text}`);
  const [, toBytes] = conversions(encoding);
  try {
    return toBytes(text);
  } catch {
    throw unsupported(`text that is not valid ${encoding}`); // Node would use a part of it
  }
};
