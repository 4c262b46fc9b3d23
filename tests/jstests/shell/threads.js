// Each thread of the shell has a global scope of its own, so it must load the adapters again.
(function () {
  "use strict";
  function startAdapted(adapters, start, ...args) {
    adapters.forEach((path) => load(path));
    // A function arrives in a thread as BSON code.
    return eval(`(${start.code})`).apply(this, args);
  }

  const inject = _threadInject;
  _threadInject = function (prototype) {
    inject(prototype);
    const init = prototype.init;
    prototype.init = function (...args) {
      return init.call(this, startAdapted, TestData.adapters, ...args);
    };
  };
})();
