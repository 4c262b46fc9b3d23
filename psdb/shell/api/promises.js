// The event loop of scripts that use promises or timers.
//
// The shell's own methods are synchronous, whereas mongosh runs its event loop while one waits.
// Each therefore calls `catchUp` first. Otherwise `copy(); sleep(500); db.c.drop()` would drop the
// collection before an asynchronous `copy` has continued, or after it has failed.
//
// A job, such as the rest of an async function after an `await`, cannot be set aside for another.
// In an async function, `instrumentation.py` therefore lets a job await its `sleep`. Elsewhere, the
// `sleep` of a job runs the other jobs on top of it.
//
// The binding of QuickJS does not report unhandled rejections. The shell therefore watches each
// promise from its creation: by the constructor, by `then`, by an async generator, or by the call
// of an async function, which `instrumentation.py` makes a task.

const host = require("host");
const { unsupported } = require("refusals");

const NESTED_SLEEPS_MAX = 100; // thousands of sleeping jobs would overflow the stack
const TOP_LEVEL = { promise: 0, rejection: 0 };
const { then } = Promise.prototype;
const timers = new Set();
const rejections = [];
const handled = new WeakSet();
let promiseCount = 0;
let taskStart = TOP_LEVEL;
let job = null; // the running job: its `taskStart`, and how many milliseconds it has slept
const nestedSleeps = []; // each `sleep` with jobs on top: its duration, and how long they slept
let sleepResult;

// `await` and `then` both read this property, which is the only sign that a promise has a handler.
// They need the built-in constructor. For a script, `instrumentation.py` substitutes the proxy.
Object.defineProperty(Promise.prototype, "constructor", {
  get() {
    handled.add(this);
    return Promise;
  },
});

const isPlain = (value) => value?.__proto__ === Promise.prototype;

function watch(value) {
  // Watching an instance of a subclass would construct another one, without end.
  if (isPlain(value) && !handled.has(value)) {
    const number = promiseCount++;
    then.call(value, undefined, (error) => rejections.push({ promise: value, error, number }));
    handled.delete(value);
  }
  return value;
}

// Call an async function or a promise's executor. In mongosh, its caller continues as soon as it
// waits, and may then attach handlers to earlier promises, as in `Promise.allSettled([a(), b()])`.
// Until the call returns, only the promises that are created meanwhile can count as unhandled.
function runTask(task) {
  const outer = taskStart;
  taskStart = { promise: promiseCount, rejection: rejections.length };
  try {
    return watch(task());
  } finally {
    taskStart = outer;
  }
}

function runJob(run = native.runJob) {
  const outer = job;
  // A `sleep` runs the jobs that are ready, so a job that follows it begins at its end.
  job = { taskStart, slept: nestedSleeps.at(-1)?.elapsed ?? 0 };
  try {
    return run();
  } finally {
    job = outer;
  }
}

Promise.prototype.then = function (onResult, onError) {
  return watch(then.call(this, onResult, onError));
};

const asyncGenerator = Object.getPrototypeOf(async function* () {}).prototype;
for (const name of ["next", "return", "throw"]) {
  const resume = asyncGenerator[name];
  asyncGenerator[name] = function (value) {
    return runTask(() => resume.call(this, value));
  };
}

// Static methods, such as `Promise.all`, also construct their results through this proxy.
exports.Promise = new Proxy(Promise, {
  construct: (...call) => runTask(() => Reflect.construct(...call)),
});

// The proxy is no promise's constructor, so the built-in method would wrap each promise in another.
// In `Promise.race`, a settled promise would then lose to a plain value.
const { resolve } = Promise;
Promise.resolve = function (value) {
  return this === exports.Promise && isPlain(value) ? value : resolve.call(this, value);
};

exports.queueMicrotask = (callback) => void Promise.resolve().then(() => callback());

// Run one job, or one timer that is due by the deadline, and return whether there was any.
function step(deadline = Infinity, checksRejections = true) {
  if (runJob()) return true;
  try {
    for (const rejection of checksRejections ? rejections.splice(taskStart.rejection) : []) {
      if (handled.has(rejection.promise)) continue;
      if (rejection.number >= taskStart.promise) throw rejection.error;
      rejections.push(rejection);
    }
    const [timer] = [...timers].sort((a, b) => a.due - b.due);
    // Outside a job, a function that sleeps is waited for, so that no later step overtakes it.
    const isSleeping = !job && [...timers].some((one) => one.isSleep);
    if (!timer || (timer.due > deadline && !isSleeping)) return false;
    timers.delete(timer);
    sleepUntil(timer.due);
    runJob(timer.run);
    return true;
  } catch (error) {
    require("main").fail(error); // it does not belong to any `try` block that is now running
    throw error;
  }
}

const sleepUntil = (time) => host.call("sleep", { milliseconds: time - Date.now() });

// Without a deadline, the caller does not wait. If that is a task, it may yet handle the rejection
// of a function that has ended here, and would still be running in mongosh.
function catchUp(deadline) {
  const checksRejections = deadline !== undefined || taskStart === TOP_LEVEL;
  deadline ??= Date.now();
  while (!job && step(deadline, checksRejections));
}

exports.sleep = (milliseconds) => {
  const duration = Number(milliseconds) || 0;
  const deadline = Date.now() + duration;
  if (job) sleepInJob(duration, deadline);
  else catchUp(deadline);
  sleepUntil(deadline);
};

function sleepInJob(duration, deadline) {
  job.slept += duration;
  // The job below this one should wake first, but cannot continue until this one has ended.
  const below = nestedSleeps.at(-1);
  if (job.slept > below?.duration) {
    throw unsupported("overlapping calls of sleep outside the bodies of async functions");
  }
  if (nestedSleeps.length === NESTED_SLEEPS_MAX) return;
  if (below) below.elapsed = job.slept;
  const own = { duration, elapsed: 0 };
  nestedSleeps.push(own);
  try {
    // Once a job has slept as long as this one, whatever follows it would overtake this one.
    while (step(deadline) && !(own.elapsed && own.elapsed >= duration));
  } finally {
    nestedSleeps.pop();
  }
}

// Return a function that calls `callee`, and says whether the caller must await `slept()`. A
// script can have a `sleep` of its own. A function that has not yet awaited can simply block,
// unless it runs on top of a sleeping job, which could then not wake in time.
exports.defers = (callee) => (...parts) => {
  const mustAwait = job?.taskStart === taskStart || nestedSleeps.length > 0;
  const isDeferred = callee === exports.sleep && mustAwait;
  sleepResult = isDeferred
    ? new Promise((wake) => (exports.setTimeout(wake, Number(parts[0]) || 0).isSleep = true))
    : callee(...parts);
  return isDeferred;
};
exports.slept = () => sleepResult;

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
  while (runJob());
  timers.clear();
  rejections.length = 0;
};

Object.assign(exports, { catchUp, runTask });
