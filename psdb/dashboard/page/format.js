// Formatting of numbers, sizes and times.

const EXACT = new Intl.NumberFormat("en-US", {useGrouping: "min2", maximumFractionDigits: 2, maximumSignificantDigits: 3, roundingPriority: "morePrecision"});

/** Formats a number compactly, such as 12.3k. */
export function short(number) {
  if (number === null || number === undefined) return "–";
  const size = Math.abs(number);
  if (size >= 1e9) return `${(number / 1e9).toFixed(1)}G`;
  if (size >= 1e6) return `${(number / 1e6).toFixed(1)}M`;
  if (size >= 1e4) return `${(number / 1e3).toFixed(1)}k`;
  if (size >= 100 || Number.isInteger(number)) return number.toFixed(0);
  return number.toFixed(size >= 10 ? 1 : 2);
}

/** Formats a number with all its integer digits, such as 12,345.68. */
export const full = (number) => (number === null || number === undefined ? "–" : EXACT.format(number));

export const plural = (count, noun, nouns = `${noun}s`) => `${full(count)} ${count === 1 ? noun : nouns}`;

export function bytes(count) {
  if (count === null || count === undefined) return "–";
  const power = Math.min(4, Math.floor(Math.log10(Math.max(count, 1)) / 3));
  return power ? `${(count / 1000 ** power).toFixed(1)} ${"kMGT"[power - 1]}B` : `${count} B`;
}

export function duration(seconds) {
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} days`;
}

/** Formats a local time, with the date unless it is today's. */
export function moment(value) {
  const time = new Date(value);
  return time.toDateString() === new Date().toDateString() ? time.toLocaleTimeString() : time.toLocaleString();
}
