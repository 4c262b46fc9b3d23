"""Generated scripts that catch errors, test for features, or copy data before they delete it.

Each step computes `true` in mongosh. `psdb shell` must do so too, unless the step needs something
that only mongosh has. It must then end the script, however the step hides its failure.
"""

from __future__ import annotations

import json
import random
import subprocess
from contextlib import closing

import pytest

from psdb.shell.script import ScriptError
from support.mongosh import MONGOSH
from support.shells import Shell

FAILURES = """
    new Date("1700000000").toISOString()
    new Date("2026-02-01 noon").toISOString()
    ISODate("the 5th")
    db.c.save({})
    db.eval("1")
    rs.slaveOk()
    sh.nonsense()
    fs.nonsense()
    console.nonsense()
    process.nonsense.a
    db.c.find().length()
    db.c.find().maxScan(1)
    db.getMongo().setSlaveOk()
    db.copyDatabase("a", "b")
    db.createCollection("x", {storageTier: "cold"})
    db.createUser({user: "a", pwd: "b", roles: [], email: "c"})
    db.createRole({role: "a", privileges: [], roles: [], note: "c"})
    db.updateUser("a", {passwordDigestor: "other"})
    db.dropAllRoles({w: 1, all: true})
    db.getUsers({all: true})
    db.stats({all: true})
    db.c.find().collation({locale: "en", level: 1}).toArray()
    db.c.createIndex({a: 1}, {collation: {locale: "en", level: 1}})
    db.c.createIndex({_id: 1}, {unique: true})
    db.c.createIndex({a: 1}, true)
    db.c.createIndex("a")
    db.c.aggregate([], {cursor: {size: 1}}).toArray()
    db.c.find({}, {}, {tailable: true}).tryNext()
    db.c.updateOne({}, null)
    db.c.update({}, {a: 1}, true)
    db.c.find([1]).toArray()
    db.c.deleteOne(ObjectId())
    db.c.find().sort(5).toArray()
    db.c.bulkWrite([null])
    db.c.insertOne({a: db.c.find()})
    JSON.stringify(db.c.find())
    db.runCommand(null)
    require("dotenv")
    require("./settings.json")
    require("node:nonsense")
    new Mongo("127.0.0.1:undefined")
    connect("mongodb://")
    NumberLong("2026-01-31")
    NumberLong({})
    EJSON.parse('{"$numberLong": "1.5"}')
    BinData(0, "AAEC").buffer.toString("nonsense")
    fs.writeFileSync("never", "a", "nonsense")
    fs.writeFileSync("never", "a", {flag: "z"})
    structuredClone({a() {}})
    (1).toLocaleString("en_US")
    nonsense.a
""".strip().splitlines()

HANDLERS = (
    "try { WORK } catch { return true }",
    "try { await (async () => WORK)() } catch (error) { return typeof error.message == 'string' }",
    "return (async () => { await 1; WORK })().catch(() => true)",
    "return new Promise(go => setTimeout(() => { try { WORK } catch { go(true) } }, 1))",
    "return (await Promise.allSettled([(async () => WORK)()]))[0].status === 'rejected'",
    """const pending = (async () => { db.c.findOne(); WORK })()
    db.c.getName(); try { await pending } catch { return true }""",
)
PRELUDE = "let failed; try { db.c.insertMany([{_id: 1}]) } catch (error) { failed = error }"

FEATURES = (  # the owner, its property, and a use that succeeds in mongosh
    ("globalThis", "Buffer", ".from('a')"),
    ("global", "url", ".parse('a')"),
    ("globalThis", "Intl", ".DateTimeFormat()"),
    ("Function('return this')()", "path", ".join('a')"),
    ("globalThis", "clearImmediate", "()"),
    ("crypto", "createHash", "('md5')"),
    ("fs", "realpathSync", "('.')"),
    ("process", "cwd", "()"),
    ("process", "versions", ".node"),
    ("require", "resolve", "('fs')"),
    ("Long", "fromBytes", "([1, 0, 0, 0, 0, 0, 0, 0])"),
    ("db.c.find", "help", "()"),
    ("db.c", "getIndexSpecs", "()"),
    ("db.getMongo()", "getReadPrefMode", "()"),
    ("Long(1)", "negate", "()"),
    ("UUID()", "value", "()"),
    ("failed.result", "getWriteErrors", "()"),
)
TESTS = (
    "return OWNER.NAME ? !!OWNER.NAME USE || true : true",
    "if (OWNER.NAME) OWNER.NAME USE; return true",
    "if (!OWNER['NAME']) return true; OWNER.NAME USE; return true",
    "if (OWNER.NAME !== undefined) OWNER.NAME USE; return true",
    "if (void 0 === OWNER.NAME || OWNER.NAME == null) return true; OWNER.NAME USE; return true",
    "if (typeof OWNER.NAME != 'undefined') OWNER.NAME USE; return true",
    "const o = OWNER; o && (o.NAME) && o.NAME USE; return true",
    "const o = OWNER, found = o.NAME; if (found) o.NAME USE; return true",
    "const o = OWNER, {NAME: found} = o; if (typeof found !== 'undefined') o.NAME USE; return true",
    "const o = OWNER, has = one => !!one; if (has(o.NAME)) o.NAME USE; return true",
    "eval(`typeof Buffer && OWNER.NAME && OWNER.NAME USE`); return true",
    "OWNER.NAME?.CHAIN; return true",
    "if ('NAME' in OWNER) OWNER.NAME USE; return true",
    "for (const name in {NAME: 1}) if (!(name in OWNER)) return true; OWNER.NAME USE; return true",
    "return [OWNER.NAME || 1, OWNER.NAME ?? 1].every(Boolean)",
)
USES = (
    "OWNER.NAME USE",
    "OWNER['NAME'] USE",
    "(o => o.NAME || true)(OWNER) && OWNER.NAME USE",
    "(({NAME: found}) => found USE)(OWNER)",
    "[OWNER.NAME].map(found => found USE)",
)
ASYNC_FUNCTIONS = (
    "async () => {}", "async a => a", "async function () {}", "declared", "({async a() {}}).a",
    "new (class { async a() {} })().a", "(class { static async ['a']() {} }).a",
    "declared.bind(null)",
)  # fmt: skip
APPEARANCES = (
    "f.constructor.name === 'AsyncFunction'",
    "f[Symbol.toStringTag] === 'AsyncFunction'",
    "Object.prototype.toString.call(f) === '[object AsyncFunction]'",
    "f instanceof Object.getPrototypeOf(async function () {}).constructor",
    "Reflect.getPrototypeOf(f) !== Function.prototype",
    "f.__proto__ !== Function.prototype",
    "f().constructor === Promise",
)


def _filled(template, feature):
    owner, name, use = feature
    for key, text in {"NAME": name, " USE": use, "CHAIN": use.lstrip("."), "OWNER": owner}.items():
        template = template.replace(key, text)
    return template


def _step(rng):
    kind = rng.random()
    if kind < 0.45:
        return rng.choice(HANDLERS).replace("WORK", f"void {rng.choice(FAILURES).strip()}")
    if kind < 0.85:
        return _filled(rng.choice(TESTS), rng.choice(FEATURES))
    function = rng.choice(ASYNC_FUNCTIONS)
    return f"const f = {function}; async function declared() {{}} return {rng.choice(APPEARANCES)}"


def _script(steps):
    """Return a script that stores the results of its steps at its end."""
    calls = "".join(f"results.push(await (async () => {{ {step} }})());\n" for step in steps)
    body = f"{PRELUDE}\nconst results = []\n{calls}db.results.insertOne({{results}})"
    return f"(async () => {{ {body} }})()"


def scripts(seed, count):
    rng = random.Random(seed)
    return [[_step(rng) for _ in range(5)] for _ in range(count)]


@pytest.fixture
def ours(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with closing(Shell(server.uri)) as opened:
        yield opened


@pytest.mark.parametrize("count", [30, pytest.param(400, marks=pytest.mark.long)])
def test_scripts_run_to_their_end(ours, count):
    for steps in scripts(count, count):
        try:
            ours.run(_script(steps), as_file=True)
        except ScriptError as error:
            pytest.fail(f"{error}\n{_script(steps)}")
        assert ours.db.results.find_one_and_delete({})["results"] == [True] * len(steps), steps


@pytest.mark.external
@pytest.mark.skipif(not MONGOSH.exists(), reason="needs mongosh; run make tools")
def test_each_step_is_true_in_mongosh(ours, server, tmp_path):
    # mongosh loses `this` in an optional call, and local variables in `eval`.
    steps = sorted({step for steps in scripts(400, 400) for step in steps})
    steps = [step for step in steps if "?.(" not in step and "eval(`" not in step]
    steps += [_filled(f"{USES[0]}; return true", feature) for feature in FEATURES]
    # mongosh translates a long function slowly.
    parts = [steps[at : at + 20] for at in range(0, len(steps), 20)]
    for at, part in enumerate(parts):
        (tmp_path / f"{at}.js").write_text(_script(part))
    files = [word for at in range(len(parts)) for word in ("--file", f"{at}.js")]
    subprocess.run([MONGOSH, f"{server.uri}scripted", "--norc", *files], check=True, timeout=600)
    results = [one for row in ours.db.results.find() for one in row["results"]]
    assert [step for step, result in zip(steps, results, strict=True) if result is not True] == []


@pytest.mark.parametrize("count", [40, pytest.param(600, marks=pytest.mark.long)])
def test_no_handler_hides_the_use_of_a_missing_feature(ours, count):
    rng = random.Random(count)
    for _ in range(count):
        use = _filled(rng.choice(USES), rng.choice(FEATURES))
        steps = [_step(rng), rng.choice(HANDLERS).replace("WORK", f"void ({use})"), "db.c.drop()"]
        with pytest.raises(ScriptError, match="UnsupportedError"):
            ours.run(_script(steps), as_file=True)
        assert ours.db.c.count_documents({}) == 1, use


def test_a_rejection_may_be_handled_after_another_call(ours, capsys):
    ours.run("""(async () => {
      const pending = (async () => { sleep(1); db.c.insertOne({_id: 1}) })()
      db.log.insertOne({})
      try { await pending } catch (error) { print(error.code) }
    })()""")
    assert json.loads(capsys.readouterr().out) == 11000


def test_a_module_that_mongosh_would_find_ends_the_script(ours, tmp_path):
    (tmp_path / "node_modules/dotenv").mkdir(parents=True)
    (tmp_path / "scripts").mkdir()
    (tmp_path / "scripts/settings.json").write_text("{}")
    for name in ("dotenv", "dotenv/config", "./settings"):
        (tmp_path / "scripts/main.js").write_text(f"try {{ require('{name}') }} catch {{}}")
        with pytest.raises(ScriptError, match=f"does not support the module {name}"):
            ours.run("load('scripts/main.js')")
