// `assert`, with the shallow comparisons of Node's module.

const { namedError } = require("errors");
const { inspect } = require("inspect");
const { refusingMissing } = require("refusals");

const comparison = (operator, holds) => (actual, expected, message) => {
  if (holds(actual, expected)) return;
  if (message instanceof Error) throw message;
  const fields = {
    generatedMessage: !message,
    code: "ERR_ASSERTION",
    actual,
    expected,
    operator,
    diff: "simple",
  };
  message ??= `the assertion has failed: ${inspect(actual)} ${operator} ${inspect(expected)}`;
  throw namedError("AssertionError", message, fields);
};

const isEqual = (first, second) => first == second || Object.is(first, second);
const assert = (value, message) => comparison("==", Boolean)(value, true, message);

exports.assert = Object.assign(refusingMissing("assert", assert), {
  equal: comparison("==", isEqual),
  notEqual: comparison("!=", (first, second) => !isEqual(first, second)),
  notStrictEqual: comparison("notStrictEqual", (first, second) => !Object.is(first, second)),
  ok: assert,
  strictEqual: comparison("strictEqual", Object.is),
});
