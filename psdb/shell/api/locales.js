// The methods that depend on a locale. QuickJS has none, and would ignore their arguments.

const host = require("host");
const { unsupported } = require("refusals");

function checkDefaults(name, locale = "en-US", options = undefined) {
  if (typeof locale === "string" && !/^[a-z]{2,8}(-[a-z\d]{1,8})*$/i.test(locale)) {
    throw new RangeError(`the locale ${locale} is invalid`);
  }
  if (locale !== "en-US" || options) throw unsupported(`the arguments of ${name}()`);
}

for (const name of ["toLocaleString", "toLocaleDateString", "toLocaleTimeString"]) {
  const padded = Date.prototype[name];
  Date.prototype[name] = function (...settings) {
    checkDefaults(name, ...settings);
    return padded.call(this).replace(/(?<![:\d])0/g, "");
  };
}

Number.prototype.toLocaleString = function (...settings) {
  checkDefaults("toLocaleString", ...settings);
  return String(Number(this.toFixed(3))).replace(/\B(?=(\d{3})+\b)/g, ",");
};

String.prototype.localeCompare = function (other, ...settings) {
  checkDefaults("localeCompare", ...settings);
  return host.call("compare_text", { first: String(this), second: String(other) });
};
