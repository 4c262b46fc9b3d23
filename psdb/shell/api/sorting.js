// `Array.prototype.sort` as Timsort, which mongosh's engine uses.
//
// Scripts often have inconsistent comparators: `a.at > b.at ? -1 : 1` never reports a tie, and
// `a.n - b.n` is NaN for a missing field. The order then depends on which elements are compared, and
// may decide which duplicate a script keeps. This module makes the same comparisons as mongosh.
//
// Calls are slow in QuickJS, so the two inner loops call only the comparator.

const GALLOP_WINS = 7;

// Return the first index in [low, high) at which `isPast` holds, or else `high`.
function bisect(low, high, isPast) {
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isPast(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}

// The elements of a sorted run that remain, taken from its start or else from its end.
class Side {
  constructor(items, isForward) {
    this.items = isForward ? items : items.toReversed();
    this.isForward = isForward;
    this.taken = 0;
  }

  get length() {
    return this.items.length - this.taken;
  }
  at(offset) {
    return this.items[this.taken + offset];
  }

  // Count the next elements that satisfy `wins`, by an exponential search.
  gallop(wins) {
    let [low, high] = [0, 0];
    while (high < this.length && wins(this.at(high))) [low, high] = [high + 1, 2 * high + 1];
    high = Math.min(high, this.length);
    if (this.isForward) return bisect(low, high, (offset) => !wins(this.at(offset)));
    return -bisect(-high, -low, (index) => wins(this.at(-index - 1)));
  }

  moveTo(output, count) {
    for (let moved = 0; moved < count; moved++) output.push(this.items[this.taken++]);
    return count;
  }
}

class Timsort {
  #winsMin = GALLOP_WINS;

  constructor(compare) {
    this.compare = compare;
    this.precedes = (later, earlier) => +compare(later, earlier) < 0;
  }

  sorted(items) {
    let runMin = items.length;
    for (let shift = 1; items.length >> (shift - 1) >= 64; shift++) {
      runMin = Math.ceil(items.length / 2 ** shift);
    }
    const runs = [];
    const size = (depth) => runs.at(-depth)?.length ?? Infinity;
    const isShort = (depth) =>
      depth <= runs.length && size(depth) <= size(depth - 1) + size(depth - 2);
    const mergeLatest = () => {
      const at = runs.length - (size(3) < size(1) ? 3 : 2);
      runs.splice(at, 2, this.#merged(runs[at], runs[at + 1]));
    };
    for (let start = 0; start < items.length;) {
      runs.push(this.#runAt(items, start, Math.min(start + runMin, items.length)));
      start += size(1);
      while (isShort(3) || isShort(4) || size(2) <= size(1)) mergeLatest();
    }
    while (runs.length > 1) mergeLatest();
    return runs[0] ?? [];
  }

  // Return the natural run at `start`, extended by binary insertion to at least `endMin`.
  #runAt(items, start, endMin) {
    const descendsAt = (at) => this.precedes(items[at], items[at - 1]);
    let end = start + 1;
    const isDescending = end < items.length && descendsAt(end++);
    while (end < items.length && descendsAt(end) === isDescending) end++;
    const run = items.slice(start, end);
    if (isDescending) run.reverse();
    const { compare } = this;
    for (const item of items.slice(end, endMin)) {
      let low = 0;
      for (let high = run.length; low < high;) {
        const middle = (low + high) >> 1;
        if (+compare(item, run[middle]) < 0) high = middle;
        else low = middle + 1;
      }
      run.splice(low, 0, item);
    }
    return run;
  }

  // The start of the left run and the end of the right one may already be in place.
  #merged(left, right) {
    const head = left.splice(
      0,
      new Side(left, true).gallop((one) => !this.precedes(right[0], one)),
    );
    if (!left.length) return head.concat(right);
    const inPlace = new Side(right, false).gallop((one) => !this.precedes(one, left.at(-1)));
    const tail = right.splice(right.length - inPlace);
    return head.concat(right.length ? this.#interleaved(left, right) : left, tail);
  }

  // Merge from the side of the shorter run. The first element is known to be the longer run's, and
  // the last to be the shorter run's.
  #interleaved(leftItems, rightItems) {
    const isForward = leftItems.length <= rightItems.length;
    const [left, right] = [new Side(leftItems, isForward), new Side(rightItems, isForward)];
    const [shorter, longer] = isForward ? [left, right] : [right, left];
    const rightWins = (ofRight, ofLeft) => this.precedes(ofRight, ofLeft) === isForward;
    const [shorterEnd, longerEnd] = [shorter.length - 1, longer.length];
    const isOpen = () => shorter.taken < shorterEnd && longer.taken < longerEnd;
    const output = [];
    longer.moveTo(output, 1);
    while (isOpen()) {
      this.#mergeSingly(left, right, output);
      if (isOpen()) this.#winsMin++;
      for (let wins = GALLOP_WINS; wins >= GALLOP_WINS && isOpen();) {
        this.#winsMin = Math.max(1, this.#winsMin - 1);
        wins = left.moveTo(
          output,
          left.gallop((one) => !rightWins(right.at(0), one)),
        );
        if (isOpen()) right.moveTo(output, 1);
        const count = isOpen() ? right.gallop((one) => rightWins(one, left.at(0))) : 0;
        wins = Math.max(wins, right.moveTo(output, count));
        if (isOpen()) left.moveTo(output, 1);
      }
      if (isOpen()) this.#winsMin++;
    }
    for (const side of [longer, shorter]) side.moveTo(output, side.length);
    return isForward ? output : output.reverse();
  }

  // Merge until one side has won often enough in a row. The shorter run keeps its last element.
  #mergeSingly(left, right, output) {
    const { compare } = this;
    const winsMin = this.#winsMin;
    let { items: lefts, taken: atLeft, isForward } = left;
    let { items: rights, taken: atRight } = right;
    const leftEnd = lefts.length - (isForward ? 1 : 0);
    const rightEnd = rights.length - (isForward ? 0 : 1);
    for (let leftWins = 0, rightWins = 0, at = output.length; ; at++) {
      const precedes = +compare(rights[atRight], lefts[atLeft]) < 0;
      if (precedes === isForward) {
        output[at] = rights[atRight++];
        leftWins = 0;
        if (++rightWins >= winsMin || atRight === rightEnd) break;
      } else {
        output[at] = lefts[atLeft++];
        rightWins = 0;
        if (++leftWins >= winsMin || atLeft === leftEnd) break;
      }
    }
    left.taken = atLeft;
    right.taken = atRight;
  }
}

const { filter, sort } = Array.prototype;

Array.prototype.sort = function (compare) {
  if (typeof compare !== "function") return sort.call(this, compare);
  const sorted = new Timsort(compare).sorted(filter.call(this, (one) => one !== undefined));
  if (sorted.length < this.length) sort.call(this, () => 0); // moves `undefined` and holes to the end
  for (let at = 0; at < sorted.length; at++) this[at] = sorted[at];
  return this;
};

Array.prototype.toSorted = function (compare) {
  return Array.from(this).sort(compare);
};
