// `fs`: the synchronous calls of Node that read, write and list files.

const host = require("host");
const { refuseOptions } = require("arguments");
const { bytesOf } = require("buffers");
const { inheritingRefusals, refusingMissing, unsupported } = require("refusals");

const WRITE_MODES = { a: "ab", "a+": "ab", ax: "xb", w: "wb", "w+": "wb", wx: "xb" };
const FLAG_OF_NODE = /^((rs?|sr|wx?|xw|a[sx]?|[sx]a)\+?|\d+)$/;

function call(name, path, parameters) {
  if (typeof path === "number") throw unsupported("file descriptors");
  if (typeof path !== "string") throw new TypeError("the path must be a string");
  return host.call(name, { path, ...parameters });
}

const settingsOf = (options) =>
  typeof options === "string" ? { encoding: options } : { ...options };

function write(path, data, { encoding, flag = "w", ...rest }) {
  refuseOptions(rest);
  if (!FLAG_OF_NODE.test(flag)) throw new TypeError(`the flag ${flag} is invalid`);
  if (!WRITE_MODES[flag]) throw unsupported(`the flag ${flag}`);
  if (!(data instanceof Uint8Array)) data = bytesOf(data, encoding);
  call("write_file", path, { data, mode: WRITE_MODES[flag] });
}

exports.fs = refusingMissing("fs", {
  appendFileSync: (path, data, options) => write(path, data, { flag: "a", ...settingsOf(options) }),
  existsSync: (path) => typeof path === "string" && call("file_exists", path),
  writeFileSync: (path, data, options) => write(path, data, settingsOf(options)),

  mkdirSync(path, options = {}) {
    const { recursive, ...rest } = typeof options === "object" ? options : { mode: options };
    refuseOptions(rest);
    return call("make_directory", path, { is_recursive: Boolean(recursive) }) ?? undefined;
  },

  readFileSync(path, options) {
    const { encoding, flag = "r", ...rest } = settingsOf(options);
    refuseOptions(flag === "r" ? rest : { flag });
    const { buffer } = call("read_file", path);
    return encoding ? buffer.toString(encoding) : buffer;
  },

  readdirSync(path, options) {
    const { encoding = "utf8", ...rest } = settingsOf(options);
    refuseOptions(/^utf-?8$/i.test(encoding) ? rest : { encoding });
    return call("list_directory", path);
  },

  statSync(path, options) {
    refuseOptions(options);
    const [status, isFile, isDirectory] = call("file_status", path);
    for (const name of ["atime", "ctime", "mtime"]) {
      status[name] = new Date(Math.round(status[`${name}Ms`]));
    }
    const tests = { isFile: () => isFile, isDirectory: () => isDirectory };
    return inheritingRefusals("Stats", { ...status, ...tests });
  },
});
