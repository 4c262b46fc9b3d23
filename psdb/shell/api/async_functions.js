// Async functions keep their appearance, although `instrumentation.py` makes them plain ones.
//
// A method or a hoisted declaration offers no place at which to change its prototype. Each way of
// observing the prototype therefore corrects it first.

const { getPrototypeOf, setPrototypeOf } = Object;
const { bind, toString } = Function.prototype;
const asyncPrototype = getPrototypeOf(async () => {});

const MARK = "/*<psdb";
const ARROW_WRAPPER = /^\((?:__\d+, )*\.\.\.__arguments\) => .*?\/\*psdb>\*\//;
const OTHER_WRAPPER = /^\/\*<psdb\*\/\((?:__\d+, )*\.\.\.__arguments\) \{/;
const INSERTION = / \/\*<psdb\*\/.*?(?:\/\*psdb>\*\/|$)/g;
const REMOVAL = /\/\*<psdb (\w+)>\*\//g;

const beginsWithoutAsync = (text) => OTHER_WRAPPER.test(text.slice(text.indexOf(MARK)));

const examined = new WeakSet(); // reading a function's text costs far more than binding it

function corrected(value) {
  if (typeof value !== "function" || getPrototypeOf(value) !== Function.prototype) return value;
  if (examined.has(value)) return value;
  examined.add(value);
  const text = toString.call(value);
  if (ARROW_WRAPPER.test(text) || beginsWithoutAsync(text)) {
    Reflect.setPrototypeOf(value, asyncPrototype);
  }
  return value;
}

for (const [name, ordinary] of [
  ["constructor", Function],
  [Symbol.toStringTag, undefined],
]) {
  Object.defineProperty(Function.prototype, name, {
    configurable: true,
    get() {
      return getPrototypeOf(corrected(this)) === asyncPrototype ? asyncPrototype[name] : ordinary;
    },
    set(value) {
      const plain = { value, writable: true, enumerable: true, configurable: true };
      Object.defineProperty(this, name, plain);
    },
  });
}

Object.defineProperty(Function.prototype, "__proto__", {
  get() {
    return getPrototypeOf(corrected(this));
  },
  set: Object.prototype.__lookupSetter__("__proto__"),
});

Object.defineProperty(asyncPrototype.constructor, Symbol.hasInstance, {
  value: (value) => asyncPrototype.isPrototypeOf(corrected(value)),
});

for (const owner of [Object, Reflect]) {
  const original = owner.getPrototypeOf;
  owner.getPrototypeOf = (value) => original(corrected(value));
}

Object.assign(Function.prototype, {
  bind(self, ...parts) {
    return setPrototypeOf(bind.call(this, self, ...parts), getPrototypeOf(corrected(this)));
  },

  // The text is the script's own, because the function may be sent to the server.
  toString() {
    const text = toString.call(this);
    const own = text.replace(ARROW_WRAPPER, "").replace(INSERTION, "").replace(REMOVAL, "$1");
    return beginsWithoutAsync(text) ? `async ${own}` : own;
  },
});
