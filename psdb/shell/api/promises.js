// The event loop of scripts that use promises or timers.
//
// The shell's own methods are synchronous, whereas mongosh runs its event loop while one waits.
// Each therefore calls `catchUp` first. Otherwise `copy(); sleep(500); db.c.drop()` would drop the
// collection before an asynchronous `copy` has continued, or after it has failed.
//
// The binding of QuickJS does not report unhandled rejections. The shell therefore watches the
// promises that it can see: those of top-level statements and functions, `then`, timers, and the
// callbacks of `forEach` and `map`.

const host = require("host");

const AsyncFunction = (async () => {}).constructor;
const { then } = Promise.prototype;
const timers = new Set();
const rejections = new Map();
const handled = new WeakSet();
const wrappers = new WeakSet();
let isInTask = false;

// `await` and `then` both read this property, which is the only sign that a promise has a handler.
Object.defineProperty(Promise.prototype, "constructor", {
  get() {
    handled.add(this);
    return Promise;
  },
});

function watch(value) {
  if (value instanceof Promise && !handled.has(value)) {
    then.call(value, undefined, (error) => rejections.set(value, error));
    handled.delete(value);
  }
  return value;
}

// A task is not interrupted by others, so its caller has time to attach handlers to them all.
function runTask(task) {
  const wasInTask = isInTask;
  isInTask = true;
  try {
    return watch(task());
  } finally {
    isInTask = wasInTask;
  }
}

// Make each call of an async function a task. Any other value is returned as it is.
function watching(callback) {
  if (!(callback instanceof AsyncFunction) || wrappers.has(callback)) return callback;
  const wrapper = new Proxy(callback, {
    apply: (...call) => runTask(() => Reflect.apply(...call)),
  });
  wrappers.add(wrapper);
  return wrapper;
}

Promise.prototype.then = function (onResult, onError) {
  return watch(then.call(this, onResult, onError));
};

for (const name of ["forEach", "map"]) {
  const method = Array.prototype[name];
  Array.prototype[name] = function (visit, self) {
    return method.call(this, watching(visit), self);
  };
}

// Run one job, or one timer that is due by the deadline, and return whether there was any.
function step(deadline = Infinity) {
  if (runTask(native.runJob)) return true;
  try {
    for (const [promise, error] of rejections) if (!handled.has(promise)) throw error;
    rejections.clear();
    const [timer] = [...timers].sort((a, b) => a.due - b.due);
    if (!timer || timer.due > deadline) return false;
    timers.delete(timer);
    sleepUntil(timer.due);
    runTask(timer.run);
    return true;
  } catch (error) {
    require("main").fail(error); // it does not belong to any `try` block that is now running
    throw error;
  }
}

const sleepUntil = (time) => host.call("sleep", { milliseconds: time - Date.now() });

function catchUp(deadline = Date.now()) {
  while (!isInTask && step(deadline));
}

exports.sleep = (milliseconds) => {
  const deadline = Date.now() + (Number(milliseconds) || 0);
  catchUp(deadline);
  sleepUntil(deadline);
};

// Wait for a promise, and return its result. Any other value is returned as it is.
exports.settle = (value) => {
  if (!(value instanceof Promise)) return value;
  let outcome;
  then.call(
    value,
    (result) => (outcome = { result }),
    (error) => (outcome = { error }),
  );
  while (!outcome && step());
  if (outcome && "error" in outcome) throw outcome.error;
  return outcome?.result;
};

exports.setTimeout = (callback, delay = 0, ...parts) => {
  const timer = { due: Date.now() + Number(delay), run: () => callback(...parts) };
  timers.add(timer);
  return timer;
};
exports.clearTimeout = (timer) => void timers.delete(timer);

// Empty the queues after an error. Jobs cannot be discarded, but the host now refuses their calls.
exports.abandon = () => {
  while (runTask(native.runJob));
  timers.clear();
  rejections.clear();
};

Object.assign(exports, { catchUp, watch, watching });
