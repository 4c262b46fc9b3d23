// The event loop of scripts that use promises or timers. The shell's own methods are synchronous.
//
// The binding of QuickJS does not report unhandled rejections. The shell therefore watches the
// places where scripts discard a promise: top-level statements, timers and `forEach`.

const host = require("host");

const AsyncFunction = (async () => {}).constructor;
const timers = new Set();
const failures = [];

const sleep = (milliseconds) => void host.call("sleep", { milliseconds: Number(milliseconds) });

function watch(value) {
  if (value instanceof Promise) value.catch((error) => failures.push(error));
}

// Run one job or timer, and return whether there was any.
function step() {
  if (failures.length) throw failures.shift();
  if (native.runJob()) return true;
  const [timer] = [...timers].sort((a, b) => a.due - b.due);
  if (!timers.delete(timer)) return false;
  sleep(timer.due - Date.now());
  watch(timer.run());
  return true;
}

// Wait for a promise, and return its result. Any other value is returned as it is.
function settle(value) {
  if (!(value instanceof Promise)) return value;
  let outcome;
  value.then(
    (result) => {
      outcome = () => result;
    },
    (error) => {
      outcome = () => {
        throw error;
      };
    },
  );
  while (!outcome && step());
  return outcome?.();
}

const { forEach } = Array.prototype;
Array.prototype.forEach = function (visit, self) {
  const watched = (...parts) => watch(visit.apply(self, parts));
  forEach.call(this, visit instanceof AsyncFunction ? watched : visit, self);
};

exports.setTimeout = (callback, delay = 0, ...parts) => {
  const timer = { due: Date.now() + Number(delay), run: () => callback(...parts) };
  timers.add(timer);
  return timer;
};
exports.clearTimeout = (timer) => void timers.delete(timer);

exports.finish = () => {
  while (step());
};

// Empty the queues after an error. Jobs cannot be discarded, but the host now refuses their calls.
exports.abandon = () => {
  while (native.runJob());
  timers.clear();
  failures.length = 0;
};

Object.assign(exports, { settle, sleep, watch });
