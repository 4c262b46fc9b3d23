// `Date` and `ISODate`, with mongosh's results.
//
// QuickJS reads other date formats than mongosh does, and misplaces the local times around a change
// to or from daylight saving time. The host therefore does both; see `psdb/notation/dates.py`.

const host = require("host");
const { refusingMissing } = require("refusals");

const fromLocal = (time) => (isNaN(time) ? NaN : host.call("from_local_time", { time }));

// Scripts test each field with `isNaN(new Date(text))`. Without a digit, it is certainly no date.
const parse = (text) => (/\d/.test(text) ? host.call("parse_date", { text: String(text) }) : NaN);

function timeOf(parts) {
  if (parts.length > 1) return fromLocal(Date.UTC(...parts));
  if (!parts.length) return Date.now();
  const value = parts[0]?.valueOf() ?? parts[0];
  return typeof value === "string" || (value && typeof value === "object") ? parse(value) : value;
}

exports.Date = new Proxy(Date, {
  construct: (target, parts, newTarget) => Reflect.construct(target, [timeOf(parts)], newTarget),
});
Date.parse = parse;
Date.prototype.constructor = exports.Date;
refusingMissing("date", Date.prototype);

for (const unit of ["FullYear", "Month", "Date", "Hours", "Minutes", "Seconds", "Milliseconds"]) {
  Date.prototype[`set${unit}`] = function (...parts) {
    const local = new Date(this.getTime() - this.getTimezoneOffset() * 60_000);
    return this.setTime(fromLocal(local[`setUTC${unit}`](...parts)));
  };
}

exports.ISODate = function ISODate(value = Date.now()) {
  const isText = typeof value === "string";
  return new exports.Date(isText ? host.call("parse_iso_date", { text: value }) : value);
};
