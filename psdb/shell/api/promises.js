// The event loop of scripts that use promises or timers.
//
// The shell's own methods are synchronous, whereas mongosh runs its event loop while one waits.
// Each therefore calls `catchUp` first. Otherwise `copy(); sleep(500); db.c.drop()` would drop the
// collection before an asynchronous `copy` has continued, or after it has failed.
//
// In mongosh, any function can be suspended in `sleep`. QuickJS has one stack, so these rules give
// mongosh's order, or refuse the script. Running a sleeper early or late instead would only move
// the loss to the script in which the copy and the drop have changed places.
//
// 1. A `sleep` that is written in an async function is awaited (`sleeps.py`).
// 2. Any other blocks, and runs the event loop on its own stack. It is refused, before it waits, if
//    one of the `frames` below it must continue before it ends.
// 3. The caller of an async function must continue at once, unless it only waits or ends.
//
// The binding of QuickJS does not report unhandled rejections. The shell therefore watches each
// promise from its creation: by the constructor, by `then`, by an async generator, or by the call
// of an async function, which `instrumentation.py` makes a task.

const host = require("host");
const { refusal } = require("refusals");

// The state of a caller after its call: it continues, waits for the result, or ends without it.
const [BUSY, WAITS, ENDS] = [0, 1, 2];
const { then, finally: thenFinally } = Promise.prototype;
const timers = new Set();
const rejections = [];
const [handled, pending, iterated] = [new WeakSet(), new WeakSet(), new WeakSet()];
const awaited = new Set(); // the pending promises whose result something waits for
let promiseCount = 0;
let sleepResult;

// What is on the stack, outermost first. A frame that waits has the time at which it is `due` to
// continue. A task has its `firstPromise` and `firstRejection`. A statement, a job, a task and a
// callback have the `state` of their caller.
const frames = [{ firstPromise: 0, firstRejection: 0 }, { state: BUSY }];
const innermost = (property) => frames.findLast((frame) => property in frame);

// `await` and `then` both read this property, which is the only sign that a promise has a handler.
// They need the built-in constructor. For a script, `instrumentation.py` substitutes the proxy.
Object.defineProperty(Promise.prototype, "constructor", {
  get() {
    handled.add(this);
    if (pending.has(this)) awaited.add(this);
    return Promise;
  },
});

const isPlain = (value) => value?.__proto__ === Promise.prototype;

function watch(value) {
  // Watching an instance of a subclass would construct another one, without end.
  if (isPlain(value) && !handled.has(value)) {
    const number = promiseCount++;
    const end = () => pending.delete(value) && awaited.delete(value);
    then.call(value, end, (error) => (end(), rejections.push({ promise: value, error, number })));
    handled.delete(value);
    pending.add(value);
  }
  return value;
}

function within(frame, work, ...parts) {
  frames.push(frame);
  try {
    return work(...parts);
  } finally {
    frames.pop();
  }
}

const runJob = (job = native.runJob) => within({ isJob: true, state: ENDS }, job);
const calling = (state, callee, ...parts) => within({ state }, callee, ...parts);
const stateOfJob = () => (awaited.size ? WAITS : ENDS);

// Return the state of the innermost of these calls. It follows from the `use` that `sleeps.py` has
// found for that call, and from the state of the next one. A task whose result is stored is open.
function stateOf(calls, task = {}) {
  const { name, isNative, program, use } = calls.next().value ?? {};
  const { isJob, state } = innermost("state");
  task.isOpen ||= use?.endsWith("=");
  if (use) return +use[name === "<eval>" ? state : stateOf(calls, task)];
  if (isNative && ["apply", "call"].includes(name)) return stateOf(calls, task);
  return program || name !== "within" ? BUSY : isJob ? stateOfJob() : state;
}

exports.beginStatement = (state) => frames.splice(-1, 1, { state });
exports.runLoaded = (run) =>
  calling(BUSY, run, Math.max(WAITS, stateOf(require("main").calls().drop(2))));

// Call an async function or a promise's executor. In mongosh, its caller continues as soon as it
// waits, and may then attach handlers to earlier promises, as in `Promise.allSettled([a(), b()])`.
// Until the call returns, only the promises that are created meanwhile can count as unhandled.
// `depth` counts the functions between this one and that caller.
function runTask(depth, task, parts, frame = {}) {
  frame.state = stateOf(require("main").calls().drop(depth + 1), frame);
  frame.due ??= frame.state === BUSY ? -Infinity : Infinity;
  Object.assign(frame, { firstPromise: promiseCount, firstRejection: rejections.length });
  return watch(within(frame, task, ...parts));
}

const asJob = (callback) =>
  typeof callback === "function" ? (...all) => calling(stateOfJob(), callback, ...all) : callback;

Promise.prototype.then = function (onResult, onError) {
  const waits = onResult || awaited.has(this);
  const next = watch(then.call(this, asJob(onResult), asJob(onError)));
  if (!waits) awaited.delete(this);
  return next;
};

Promise.prototype.finally = function (onEnd) {
  return thenFinally.call(this, asJob(onEnd));
};

const asyncGenerator = Object.getPrototypeOf(async function* () {}).prototype;
for (const name of ["next", "return", "throw"]) {
  const resume = asyncGenerator[name];
  asyncGenerator[name] = function (value) {
    return runTask(1, resume.bind(this), [value], iterated.has(this) ? { due: Infinity } : {});
  };
}
asyncGenerator[Symbol.asyncIterator] = function () {
  return iterated.add(this) && this; // `for await` waits for each result
};

// Static methods, such as `Promise.all`, also construct their results through this proxy. Unlike an
// async function, an executor can have its promise settled before it returns.
exports.Promise = new Proxy(Promise, {
  construct(target, [executor], newTarget) {
    const frame = { isOpen: true };
    const ending = (end) => (value) => ((frame.due = -Infinity), end(value));
    const run = (...ends) => calling(ENDS, executor, ...ends.map(ending));
    const parts = [typeof executor === "function" ? run : executor];
    return runTask(1, Reflect.construct, [target, parts, newTarget], frame);
  },
});

// The proxy is no promise's constructor, so the built-in method would wrap each promise in another.
// In `Promise.race`, a settled promise would then lose to a plain value.
const { resolve } = Promise;
Promise.resolve = function (value) {
  return this === exports.Promise && isPlain(value) ? value : resolve.call(this, value);
};

exports.queueMicrotask = (callback) => void Promise.resolve().then(() => calling(ENDS, callback));

const nextTimer = () => [...timers].reduce((a, b) => (a?.due <= b.due ? a : b), undefined);
exports.secondsToNextTimer = () =>
  timers.size ? Math.max(0, nextTimer().due - Date.now()) / 1000 : null;

// Run one job, or the next timer that is due by the deadline, and return whether there was any.
function step(deadline = Infinity, checksRejections = true) {
  if (runJob()) return true;
  const { firstPromise, firstRejection } = innermost("firstPromise");
  try {
    for (const rejection of checksRejections ? rejections.splice(firstRejection) : []) {
      if (handled.has(rejection.promise)) continue;
      if (rejection.number >= firstPromise) throw rejection.error;
      rejections.push(rejection);
    }
    const timer = nextTimer();
    if (!timer || timer.due > deadline) return false;
    timers.delete(timer);
    host.call("sleep", { milliseconds: timer.due - Date.now() });
    if (deadline === Infinity && innermost("isIdle") && host.call("has_input")) {
      throw overlappingSleep();
    }
    runJob(timer.run);
    return true;
  } catch (error) {
    require("main").fail(error); // it does not belong to any `try` block that is now running
    throw error;
  }
}

// Without a deadline, the caller does not wait. If that is a task, it may yet handle the rejection
// of a function that has ended here, and would still be running in mongosh.
function catchUp(deadline) {
  const checksRejections = deadline !== undefined || innermost("firstPromise") === frames[0];
  deadline ??= Date.now();
  if (innermost("isJob")) return;
  within({ due: deadline }, () => {
    while (step(deadline, checksRejections));
  });
}

// Run the timers that are due while a pipe is open. No one knows when its next line is due, so a
// sleep is refused only if that line has arrived, but still before anything overtakes it.
exports.idle = (deadline = Date.now()) =>
  within({ isIdle: true }, () => {
    while (step(deadline));
  });

const delaysCaller = (time) => frames.some((frame) => frame.due <= time);

// Run the event loop until a frame is due, or nothing is left. `overlap` returns the refusal.
function block(frame, overlap) {
  while (!("outcome" in frame)) {
    if (within(frame, runJob)) continue;
    if (timers.size && delaysCaller(nextTimer().due)) throw overlap();
    if (!within(frame, step)) return;
  }
}

function overlappingSleep() {
  const known = require("main").calls().find(({ program }) => program)?.name;
  const name = /^[^<]/.test(known ?? "") ? known : "the function that calls it";
  return refusal(`this sleep would delay other work; make ${name} async, and await its call`);
}

exports.sleep = (milliseconds) => {
  const frame = exports.setTimeout(() => (frame.outcome = {}), milliseconds);
  // Any earlier timer may settle the promise that an open frame waits for, or miss its result.
  const mayBeSettled = frames.some((one) => one.isOpen) && nextTimer() !== frame;
  if (mayBeSettled || delaysCaller(frame.due)) throw overlappingSleep();
  block(frame, overlappingSleep);
};

// Call what an async function names `sleep`, and return whether it must await `slept()`.
exports.defers = (callee) => (...parts) => {
  const isOwn = callee === exports.sleep;
  const wait = (go) => exports.setTimeout(go, parts[0], true);
  sleepResult = isOwn ? new Promise(wait) : callee(...parts);
  return isOwn;
};
exports.slept = (hasWaited) => (hasWaited ? undefined : sleepResult);

const overlappingWait = () =>
  refusal("waiting here for a promise would delay other work; await it in an async function");

// Wait for a promise, and return its result. Any other value is returned as it is.
exports.settle = (value, isOpen = true) => {
  if (!(value instanceof Promise)) return value;
  const frame = { due: Infinity, isOpen };
  const end = (outcome) => Object.assign(frame, { outcome, due: isOpen ? -Infinity : Infinity });
  then.call(value, (result) => end({ result }), (error) => end({ error }));
  if (!isOpen) awaited.delete(value);
  block(frame, overlappingWait);
  if (frame.outcome && "error" in frame.outcome) throw frame.outcome.error;
  return frame.outcome?.result;
};
exports.settleCall = (callee, value) => exports.settle(calling(WAITS, callee, value));

exports.setTimeout = (callback, delay = 0, ...parts) => {
  const due = Date.now() + Math.max(0, Number(delay) || 0);
  const timer = { due, run: () => calling(ENDS, callback, ...parts) };
  timers.add(timer);
  return timer;
};
exports.clearTimeout = (timer) => void timers.delete(timer);

// Empty the queues after an error. Jobs cannot be discarded, but the host now refuses their calls.
exports.abandon = () => {
  while (runJob());
  timers.clear();
  awaited.clear();
  rejections.length = 0;
};

Object.assign(exports, { BUSY, ENDS, WAITS, catchUp, runTask });
