// The event loop of scripts that use promises or timers.
//
// The shell's own methods are synchronous, whereas mongosh runs its event loop while one waits.
// Each therefore calls `catchUp` first. Otherwise `copy(); sleep(500); db.c.drop()` would drop the
// collection before an asynchronous `copy` has continued, or after it has failed.
//
// A job, such as a callback or the rest of an async function, is suspended while it sleeps, if
// `sleeps.py` has edited each function on its stack. Otherwise its `sleep` blocks, and runs the other
// jobs on top of it. If it must wake while one of those blocks too, the script is refused. The top
// level cannot continue meanwhile, so the jobs that would start after it wait for it.
//
// The binding of QuickJS does not report unhandled rejections. The shell therefore watches each
// promise from its creation: by the constructor, by `then`, by an async generator, or by the call
// of an async function, which `instrumentation.py` makes a task.

const host = require("host");
const { unsupported } = require("refusals");

const BLOCKED_JOBS_MAX = 100; // thousands would overflow the stack
const RESUMABLE_END = /\/\*resumable\*\/(?:\}|\/\*psdb>\*\/\})$/;
const TOP_LEVEL = { promise: 0, rejection: 0 };
const { then, finally: thenFinally } = Promise.prototype;
const { toString } = Function.prototype; // `async_functions.js` replaces it, to hide the edits
const timers = new Set();
const rejections = [];
const handled = new WeakSet();
// The promises of suspended calls. Each wraps its result in an array, because that may be a promise.
const suspensions = new WeakSet();
let promiseCount = 0;
let taskStart = TOP_LEVEL;
let isInJob = false;
let jobStart = 0; // when the current job's timer was due, before any sleep
let blockedJobs = 0;
let topLevelDue = Infinity;
let callerCanWait = false;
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

function runJob(job = native.runJob) {
  const wasInJob = isInJob;
  isInJob = true;
  try {
    return job();
  } finally {
    isInJob = wasInJob;
  }
}

function asJob(callback) {
  if (!isResumable(callback)) return callback;
  return (...parts) => {
    const value = callOrSuspend(callback, undefined, parts);
    return suspensions.has(value) ? value.then(([result]) => result) : value;
  };
}

Promise.prototype.then = function (onResult, onError) {
  return watch(then.call(this, asJob(onResult), asJob(onError)));
};

Promise.prototype.finally = function (onEnd) {
  return thenFinally.call(this, asJob(onEnd));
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

exports.queueMicrotask = (callback) => void Promise.resolve().then(() => asJob(callback)());

// Run one job or the next timer, and return whether there was any. No job starts after the deadline,
// but one that has started may end its sleep, so that the script's next step does not overtake it.
function step(deadline = Infinity, checksRejections = true) {
  if (runJob()) return true;
  try {
    for (const rejection of checksRejections ? rejections.splice(taskStart.rejection) : []) {
      if (handled.has(rejection.promise)) continue;
      if (rejection.number >= taskStart.promise) throw rejection.error;
      rejections.push(rejection);
    }
    const mayRun = (one) => !blockedJobs || one.start <= topLevelDue;
    const [timer] = [...timers].filter(mayRun).sort((a, b) => a.due - b.due);
    if (!timer || timer.start > deadline) return false;
    timers.delete(timer);
    sleepUntil(timer.due);
    jobStart = timer.start;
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
  if (isInJob) return;
  topLevelDue = deadline;
  try {
    while (step(deadline, checksRejections));
  } finally {
    topLevelDue = Infinity;
  }
}

exports.sleep = (milliseconds) => {
  const duration = Number(milliseconds) || 0;
  if (isInJob) return blockJob(duration);
  const deadline = Date.now() + duration;
  catchUp(deadline);
  sleepUntil(deadline);
};

function wakeAfter(duration, wake) {
  exports.setTimeout(wake, duration).start = jobStart;
}

function blockJob(duration) {
  const overlap = () => unsupported("overlapping calls of sleep in functions that it cannot suspend");
  if (blockedJobs === BLOCKED_JOBS_MAX) throw overlap();
  const depth = ++blockedJobs;
  let isAwake = false;
  wakeAfter(duration, () => {
    if (blockedJobs > depth) throw overlap();
    isAwake = true;
  });
  try {
    while (!isAwake && step());
  } finally {
    blockedJobs--;
  }
}

const isResumable = (callee) =>
  typeof callee === "function" && RESUMABLE_END.test(toString.call(callee).slice(-30));

function suspension(promise) {
  suspensions.add(promise);
  return promise;
}

const wrapped = (value) => (suspensions.has(value) ? value : [value]);

// Call a function for a caller that can wait, and return its result or a suspension.
function callOrSuspend(callee, self, parts) {
  if (callee === exports.sleep) {
    const duration = Number(parts[0]) || 0;
    return suspension(new Promise((wake) => wakeAfter(duration, () => wake([]))));
  }
  callerCanWait = isResumable(callee);
  try {
    return Reflect.apply(callee, self, parts);
  } finally {
    callerCanWait = false;
  }
}

// Run the body of a plain function, which is a generator of the calls that may sleep.
exports.resumable = (body) => {
  const call = callerCanWait ? callOrSuspend : Reflect.apply;
  callerCanWait = false;
  const resume = (method, value) => {
    let next;
    while (!(next = body[method](value)).done) {
      try {
        [method, value] = ["next", call(...next.value)];
      } catch (error) {
        [method, value] = ["throw", error];
      }
      if (suspensions.has(value)) {
        const onResult = ([result]) => wrapped(resume("next", result));
        return suspension(value.then(onResult, (error) => wrapped(resume("throw", error))));
      }
    }
    return next.value;
  };
  return resume("next");
};

// Return a function that calls `callee` for an async function, and says whether that must await
// `slept()`. Outside a job it blocks, so that no later step of the script overtakes it.
exports.defers = (callee, self) => (...parts) => {
  sleepResult = (isInJob ? callOrSuspend : Reflect.apply)(callee, self, parts);
  return suspensions.has(sleepResult);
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
  const due = Date.now() + (Number(delay) || 0);
  const timer = { due, start: due, run: () => asJob(callback)(...parts) };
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
