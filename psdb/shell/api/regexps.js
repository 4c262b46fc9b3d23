// The static properties of `RegExp` that describe the latest match, which QuickJS lacks.
//
// `test`, `match`, `replace` and `split` all call `exec`. Recording its results is slow, so it begins
// with the first program that appears to read a property. An unrecorded match is refused.

const { unsupported } = require("refusals");

const READS_MATCH = /RegExp\s*(\[|\.\s*(\$|input|last|left|right))/;
const { exec } = RegExp.prototype;
let latest = null;

// Only the script's own matches count, and not those within the shell's methods.
exports.noteRegExpReads = (code) => {
  if (RegExp.prototype.exec !== exec || !READS_MATCH.test(code)) return;
  RegExp.prototype.exec = function (text) {
    const found = exec.call(this, text);
    if (found && require("main").isScriptCaller()) latest = Object.assign([], found);
    return found;
  };
};

const PROPERTIES = [
  [["input", "$_"], () => latest.input],
  [["lastMatch", "$&"], () => latest[0]],
  [["lastParen", "$+"], () => latest.slice(1).at(-1)],
  [["leftContext", "$`"], () => latest.input.slice(0, latest.index)],
  [["rightContext", "$'"], () => latest.input.slice(latest.index + latest[0].length)],
  ...[1, 2, 3, 4, 5, 6, 7, 8, 9].map((group) => [[`$${group}`], () => latest[group]]),
];

for (const [names, read] of PROPERTIES) {
  for (const name of names) {
    const get = () => {
      if (!latest) throw unsupported(`RegExp.${name} before a match in the same input`, name);
      return read() ?? "";
    };
    Object.defineProperty(RegExp, name, { get });
  }
}
