// Binary strings, which have one character for each byte. QuickJS searches and joins them natively,
// and has no TextEncoder.

const { unsupported } = require("refusals");

exports.toBinaryString = (bytes) => atob(bytes.toBase64());
exports.toUtf8 = (text) => unescape(encodeURIComponent(text.toWellFormed()));
exports.fromUtf8 = (binary) => {
  try {
    return decodeURIComponent(escape(binary));
  } catch {
    throw unsupported("text that is not valid UTF-8");
  }
};
