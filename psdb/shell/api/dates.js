// `Date` and `ISODate`, with mongosh's results.
//
// QuickJS reads other date formats than mongosh does, and misplaces the local times around a change
// to or from daylight saving time. The host therefore does both; see `psdb/tools/dates.py`.

const host = require("host");
const { unsupported } = require("errors");

const NativeDate = Date;

const fromLocal = (time) => (isNaN(time) ? NaN : host.call("from_local_time", { time }));

// Scripts test text with `isNaN(new Date(text))`. Without a digit, it is certainly not a date.
const parse = (text) => (/\d/.test(text) ? host.call("parse_date", { text: String(text) }) : NaN);

function timeOf(parts) {
  if (parts.length > 1) return fromLocal(NativeDate.UTC(...parts));
  if (!parts.length) return NativeDate.now();
  const value = parts[0]?.valueOf() ?? parts[0];
  return typeof value === "string" || (value && typeof value === "object") ? parse(value) : value;
}

exports.Date = new Proxy(NativeDate, {
  construct: (target, parts, newTarget) => Reflect.construct(target, [timeOf(parts)], newTarget),
});
NativeDate.parse = parse;
NativeDate.prototype.constructor = exports.Date;

for (const unit of ["FullYear", "Month", "Date", "Hours", "Minutes", "Seconds", "Milliseconds"]) {
  NativeDate.prototype[`set${unit}`] = function (...parts) {
    const local = new NativeDate(this.getTime() - this.getTimezoneOffset() * 60_000);
    return this.setTime(fromLocal(local[`setUTC${unit}`](...parts)));
  };
}

// QuickJS would ignore the locale and the time zone.
for (const name of ["toLocaleString", "toLocaleDateString", "toLocaleTimeString"]) {
  const padded = NativeDate.prototype[name];
  NativeDate.prototype[name] = function (locale = "en-US", options = undefined) {
    if (locale !== "en-US" || options) throw unsupported(`the arguments of ${name}()`);
    return padded.call(this).replace(/(?<![:\d])0/g, "");
  };
}

exports.ISODate = function ISODate(value = NativeDate.now()) {
  const isText = typeof value === "string";
  return new exports.Date(isText ? host.call("parse_iso_date", { text: value }) : value);
};
