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

function conversions(encoding) {
  const found =
    ENCODINGS[
      String(encoding ?? "utf8")
        .toLowerCase()
        .replace("-", "")
    ];
  if (!found) throw unsupported(`the encoding ${encoding}`);
  return found;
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

exports.Buffer = Buffer;
exports.bytesOf = (text, encoding) => {
  if (typeof text !== "string") throw new TypeError(`expected a string, not ${typeof text}`);
  try {
    return conversions(encoding)[1](text);
  } catch {
    throw unsupported(`text that is not valid ${encoding}`); // Node would use a part of it
  }
};
