// Calls to the shell's Python process. `engine.py` describes the protocol.

const { namedError } = require("errors");
const { refusal } = require("refusals");

// The codec is loaded late, because some of its types call the host.
exports.exchange = (message) =>
  require("decoder").decode(native.exchange(btoa(require("encoder").encode(message))));

exports.call = (name, parameters = {}) => {
  const { value, error } = exports.exchange({ call: name, parameters });
  if (error?.name === "UnsupportedError") throw refusal(error.message);
  if (error) throw namedError(error.name, error.message, error.fields);
  return value;
};
