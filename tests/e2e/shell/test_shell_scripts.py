"""`psdb shell` runs all of a script, or stops where it cannot."""

from __future__ import annotations

import json
import os
import re
from contextlib import closing, nullcontext, suppress

import pytest
from bson import Int64, Regex

from psdb.shell import syntax
from psdb.shell.script import ScriptError, translate
from psdb.shell.terminal import completions
from support.shells import Shell, shell
from support.sources import ROOT


@pytest.fixture
def piped(server):
    with closing(Shell(server.uri)) as opened:
        yield opened


COPIES = (
    "db.c.find().forEach(save);",
    "rows = db.c.find(); rows.forEach(save)",
    "const all = []\nall[0] = db.c.find()\nall[0].forEach(save)",
    "let rows = db.c.find()\nrows.sort({_id: 1})\nrows.forEach(save)",
    "list; db.c.find().forEach(save)",
    "async function copy() { save(await db.c.findOne(await {})) }\nif (true) copy()",
    "{ setTimeout(() => save(db.c.findOne()), 1) }\nsleep(2)",
    "function atob() {}\nconst Map = 1\nsave(db.c.findOne())",
    """const add = async c => db[c].insertOne({_id: 1})
    Promise.allSettled([add("c"), add("archive")])""",
    "(async () => { try { await add('c') } catch { await add('archive') } })()",
    """{ const o = {async add(c) { db[c].insertOne({_id: 1}) }}
    Promise.any([o.add('c'), o.add('archive')]) }""",
    "(async () => { copy(); sleep(1); db.c.deleteMany({}) })()",
    "(async () => { await 0; copy(); sleep(20); db.c.deleteMany({}) })()",
    "(async () => { await 0; copy(); while (!db.archive.count()) sleep(1); db.c.drop() })()",
    """async function slowCopy() { await 0; sleep(5); sleep(5); copy() }
    slowCopy(); while (!db.archive.count()) sleep(5)""",
    """async function wait(milliseconds) { sleep(milliseconds) }
    wait(50).then(copy); sleep(500)""",
    """Promise.all(Array.from({length: 3000}, async () => sleep(1))).then(copy)
    while (!db.archive.count()) sleep(5)""",
    "class A {} class B extends A {} const b = new B()\nif (b instanceof B) copy()",
    "class C{}function g(){return C}if(g){}let h=g\nif (h() === C) copy()",
    "const added = add('c')\nadded.catch(() => add('archive'))",
    "{ const tried = add('c'); fs.existsSync('a'); tried.catch(() => add('archive')) }",
    """Promise.allSettled(['c', 'archive'].map(c => new Promise((resolve, reject) => {
    try { resolve(db[c].insertOne({_id: 1})) } catch (error) { reject(error) } })))""",
)


@pytest.mark.parametrize("as_file", [False, True])
def test_a_copy_precedes_its_deletion(piped, as_file):
    piped.run("const save = d => db.archive.insertOne(d)")
    for copy in COPIES:
        piped.run(f"{copy}\ndb.c.deleteMany({{}});", as_file=as_file)
        assert (list(piped.db.c.find()), list(piped.db.archive.find())) == ([], [{"_id": 1}]), copy
        piped.db.archive.rename("c", dropTarget=True)


@pytest.mark.long
@pytest.mark.parametrize("line", [
    'var db = db.getSiblingDB("other");', 'const db = db.getMongo().getDB("other")',
    'let name = "other"\nuse(name);', "try { if (db.c.countDocuments()) quit() } catch {}",
    "use other; 1", "exit", "exit 0; 1", "exit\n//====",
])  # fmt: skip
def test_a_line_redirects_or_ends_the_script(piped, line):
    piped.run(f"{line}\ndb.c.drop()")
    assert piped.db.c.count_documents({}) == 1


@pytest.mark.long
@pytest.mark.parametrize(("line", "code"), [("exit 0", 0), ("exit 3;", 3), ("quit 0 // done", 0)])
def test_exit_takes_a_code(server, line, code):
    result = shell(server.uri, text=f"{line}\nprint(1)\n")
    assert (result.returncode, result.stdout, result.stderr) == (code, "", "")


def test_text_that_is_not_reached_has_no_effect(piped):
    for text in (
        "class Undo {\nrun() {\ndb.c.drop()\n}\n}", "new Undo()", "/*\nclear\n*/", "`\nclear\n`",
        "db.c.count(); if (false) {\ndb.c.drop()\nclear\n}", "if (false)\nclear",
        "if (true) 1;\n// why\nelse\ndb.c.drop()", "1 // one; db.c.drop()", "'a; clear;'",
        "false\n&& db.c.drop()", "db.c\n// first\n.explain()\n.deleteMany({})",
        "for (; false; db.c.drop());", "/; clear;/", "({\nclear\n: 1})", "read a/*(",
        "'{} clear'", "/a{1}clear/", "1 // {} clear", "do {} while (false)",
        "function f() {\n" + "  db.c.drop();\n" * 200 + "clear\n}\nread 1",
        "let clear = [1]\nclear\nclear [0]\nclear\n.length\nclear = 2",
    ):  # fmt: skip
        with suppress(ScriptError) if "read" in text else nullcontext():
            piped.run(text)
        assert piped.db.c.count_documents({}) == 1, text


@pytest.mark.parametrize(
    "text",
    ["export default {\nclear\n}", "db.c.find({", "if (1) { use a }", "await f()", "a = {} b = 1"],
)
def test_a_syntax_error_runs_nothing(text):
    with pytest.raises(ScriptError, match=r"line 3: SyntaxError.*nothing was run"):
        translate("stdin", f"clear\ndb.c.drop()\n{text}")


def test_unfinished_input():
    unfinished = (
        "f(",
        "if (a)",
        "x = {a: 1,",
        "`a\nb",
        "/* a",
        "db.c.",
        "try {}",
        "let {a,",
        "a = [1, // b",
    )
    assert list(filter(syntax.is_unfinished, unfinished)) == list(unfinished)
    assert not list(filter(syntax.is_unfinished, ("f())", "a b (", "x = 'a", "f()")))


ERRORS = {
    "nonsense": "nonsense is not defined",
    "throw 'no'": "Uncaught no",
    "db.c.insertOne({_id: 1})": "E11000",
    "db.c.mapReduce()": "collection.mapReduce; try mongosh",
    "db.c.find().tailable()": "cursor.tailable; try mongosh",
    "rs.nonsense()": "TypeError: not a function",
    "require('os')": "try mongosh",
    "db.c.deleteMany()": "the filter must be a document",
    "db.c.deleteMany(new Set([1]))": "the filter must be a document",
    "db.c.deleteMany({}, {justOne: true})": "the option justOne",
    "db.c.deleteMany({_id: {$nin: db.c.find()}})": "call toArray()",
    "db.c.deleteMany({s: {$not: {$regex: '^al', $options: 'I'}}})": "invalid flag",
    "db.c.deleteMany({at: {$ne: ISODate('the 5th')}})": "cannot read the date",
    "db.c.deleteMany({at: {$ne: new Date(NaN)}})": "invalid date",
    "db.c.updateOne({}, {a: 1})": "needs operators",
    "db.c.bulkWrite([{deleteMany: {filter: {}}}, {deleteOne: {}}])": "the filter",
    "db.c.renameCollection('d', {dropTarget: false})": "optionally true",
    "db.c.dropIndex()": "use dropIndexes",
    "db.c.find().forEach(async d => { await db.c.insertOne(d) })": "E11000",
    "[1].forEach(async _id => { db.c.insertOne({_id}) })": "E11000",
    "(async () => { await new Promise(go => setTimeout(go, 1)); null.x })(); sleep(2)": "TypeError",
    "async function main() { null.x }; try { main(); sleep(1) } catch {}": "TypeError",
    "const go = async () => { await 1; null.x }; const started = go()": "TypeError",
    "const all = [1].map(async _id => db.c.insertOne({_id}))": "E11000",
    "{ const job = {async run() { null.x }}; job.run() }": "TypeError",
    "{ class A { static async #go() { await 1; null.x } static { A.#go() } } }": "TypeError",
    "(function () { async function go() { null.x } go() })()": "TypeError",
    "{ Promise.all([new Promise((_, no) => no(Error(7)))]) }": "Error: 7",
    "{ (async function* () { null.x })().next() }": "TypeError",
    "{ Promise.resolve(Promise.reject(Error(7))) }": "Error: 7",
    "db.c.insertOne({_id: UUID(null)})": "needs a string",
    "{ Promise.reject(7); quit() }": "Uncaught 7",
    "try { queueMicrotask(() => null.x); sleep(1) } catch {}": "TypeError",
    "(async () => { main(); sleep(1); db.c.drop() })(); async function main() { null.x }": "Type",
    "assert.strictEqual(1, '1')": "AssertionError",
    "if (true) Promise.resolve().then(() => null.x)": "TypeError",
    "'a10'.localeCompare('a9', 'en-US', {numeric: true})": "try mongosh",
    "Long.fromString('10', 16)": "a radix",
    "(function f() { f() })()": "call stack",
    "insert {_id: 1}": "E11000",
    "delete_doc 2": "has no document",
    "use my shop": "expected one name",
    "clear other": "expected no argument",
    "exit now": "expected an exit code",
    "(async () => { await 0; main(); sleep(20); db.c.drop() })()": "TypeError",
    "{ setTimeout(() => [50].forEach(sleep)); setTimeout(() => { [99].forEach(sleep); db.c.drop() "
    "}) }; sleep(200)": "would delay other work",
    "{ setTimeout(async () => { sleep(1); null.x }) }; sleep(500)": "TypeError",
    "{ const f = () => { sleep(1); null.x }; Promise.resolve().then(f) }; sleep(500)": "TypeError",
    "db = 5": "only be set to a database",
}


@pytest.mark.parametrize("as_file", [False, True])
def test_an_uncaught_error_ends_the_script_with_its_line(piped, as_file):
    for line, message in ERRORS.items():
        with pytest.raises(ScriptError, match="stdin, line 3: ") as raised:
            piped.run(f"use scripted.c; query {{\n}}\n{line}\ndb.c.drop()\nclear", as_file=as_file)
        assert message in str(raised.value)
        assert list(piped.db.c.find()) == [{"_id": 1}], line


def test_a_script_cannot_catch_a_refusal(piped):
    for code in (
        "require('os')", "Buffer.from('a')", "fs.rmSync('a')", "process.platform", "Long.UONE",
        "db.c.watch()", "db.c.aggregate([{$changeStream: {}}]).next()", "Long(1).negate()",
        "db.c.insertOne({at: new Date(NaN)})", "structuredClone(ObjectId())", "NumberLong('1.5')",
        "typeof Intl; Intl", "const f = () => Intl; typeof f().x", "BinData(0, '_-')",
        "(async () => path)().catch(() => {})", "UUID('0e3f')", "db.d.insertMany([{}, null])",
        "db.d.updateOne({}, {$set: {a: 1}}, true)", "db.c.renameCollection('d', {dropTarget: 1})",
        "db.c.aggregate([{$out: 'd'}], {allowDiskUsage: true})", "db.c.findOne({}, {}, {lean: 1})",
        "db.c.createIndex({a: 1}, {safe: true})", "if (Buffer);", "Buffer?.from('a')", "!Intl",
        "db.runCommand({find: 'c'}, {lean: 1})", "db.createView('v', 'c', [], {lean: 1})",
        "db.createCollection('d', {pkFactory: 1})", "db.c.explain().count({}, {lean: 1})",
        "db.c.distinct('a', {}, {lean: 1})", "db.c.findOneAndDelete({_id: 2}, {lean: 1})",
        "db.d.drop({lean: 1})", "db.c.count({}, {readConcern: {level: 'local', lean: 1}})",
        "db.createCollection('d', {writeConcern: {w: 1, lean: 1}})", "db.c.find.help()",
        "BinData(0, 'aGk=').buffer.includes('hi')", "db.d.insertOne({a: globalThis.url})",
        "connect(db.getMongo() + '?family=4')", "require('node:fs/promises')", "require('.')",
        "({}) instanceof globalThis.URL ? 1 : 2", "'node' in process.versions && 1",
        "connect(db.getMongo() + '?wtimeout=5')",
    ):  # fmt: skip
        with pytest.raises(ScriptError, match="line 1: UnsupportedError"):
            piped.run(f"try {{ {code} }} catch {{}} finally {{ db.c.drop() }}")
        assert piped.db.c.count_documents({}) == 1, code


INSTRUMENTED = "async function f(a) { return {async b() { if (a?.c?.()) a.d ??= !a } } }"
VALUES = {
    "['URL' in globalThis, 'a' + 'b' in {ab: 1}, 'find' in db.c]": [False, True, True],
    "[{a: [{b: 1}, /* ] */ '}']}, {a: [{b: typeof Buffer}]}].map(d => d.a[0].b)": [1, "undefined"],
    "[connect(`${db.getMongo()}`.replace(/\\/?$/, '?appName=a/b')).getName()]": ["test"],
    "[typeof Buffer, typeof (Intl.Collator), typeof db.c.find().tailable]": ["undefined"] * 3,
    "[typeof rs['x'], typeof db.c?.watch, `${typeof nothing}`]": ["undefined"] * 3,
    "var path, show = 1; config = 2; function log() {}; [path, show, config]": [None, 1, 2],
    "[Long(-5), Long(1700000000000), Long(-5, 0)]": [-5, 1700000000000, 4294967291],
    "isNaN(new Date('31/12/2020'))": True,
    "String(function (a) { return typeof a.b })": "function (a) { return typeof a.b }",
    "['typeof a', /'async a => 1/.source, `async ${1}`]": ["typeof a", "'async a => 1", "async 1"],
    "({async: 1, typeof(a) { return a + this.async }}).typeof(2)": 3,
    "(async function (a) { var a = a + this.n + arguments[1]; return a }).call({n: 1}, 2, 3)": 6,
    "(0 ? async a => a ? 1 : 2 : async a => async b => typeof b)().then(f => f(1))": "number",
    "{ var f = async a => a\n+ 1\nvar g = async () => {}\n[f] = [f] }; f(1)": 2,
    "(async () => typeof (await 1))()": "number",
    "[async a => 1, async (a, {b = 1}, c = 1, d) => 1].map(f => f.length)": [1, 2],
    "[async function (a, ...b) {}.length, String(async (a, b,) => 1)]": [1, "async (a, b,) => 1"],
    "(async function f(n) { return n && 1 + await f(n - 1) })(1000)": 1000,
    "(async sleep => { await 0; return [sleep(1) || 2, typeof sleep(3)] })(n => n)": [1, "number"],
    "String(async () => { if (!sleep(1)) sleep(2) })": "async () => { if (!sleep(1)) sleep(2) }",
    "Promise.race([Promise.resolve('done'), 'pending'])": "done",
    """(async () => { try { for await (const n of (async function* () { throw 7 })()); }
    catch (e) { return e } })()""": 7,
    "try { db.runCommand({find: 'c', lean: 1}) } catch (e) { e.code }": 40415,
    "try { db.c.aggregate([{$merge: {into: 'd', x: 1}}]) } catch (e) { e.code }": 40415,
    "try { NumberLong('') } catch (e) { e.name }": "BSONError",
    "BinData(0, 'aGk=').buffer.toString('utf8', -1)": "hi",
    f"String({INSTRUMENTED})": INSTRUMENTED,
    "[() => async () => 1, class { async a() {} }].map(f => f.constructor === Function)": [1, 1],
    "({if(a) { return typeof Buffer }}).if()": "undefined",
    "(o => [o.f?.(), o.g?.h.i?.(), o?.f?.()])({n: 1, f() { return this.n }})": [1, None, 1],
    "(() => { let n = 0; for (const m of [n++] || []) if (!n++ || !m) return n })()": 2,
    "[globalThis.Buffer || 1, this.Intl ?? 2, Boolean(db.c.watch)]": [1, 2, False],
    "(a => eval('[typeof Buffer, a]') || eval(a))(1)": ["undefined", 1],
    "globalThis.TextEncoder ??= 5; TextEncoder": 5,
    "[typeof db.c.save, typeof (Buffer), (() => 1).help]": ["object", "undefined", None],
    "[crypto.randomUUID().length, crypto.getRandomValues(new Int8Array(32)).some(n => n)]": [36, 1],
    "typeof crypto === 'object' ? crypto.randomBytes(16).toString('hex').length : 0": 32,
    "[crypto.randomBytes(32).some(n => n), crypto.randomBytes(2.7).length]": [True, 2],
    """[-1, NaN, 2 ** 31, '3'].map(n => {
    try { crypto.randomBytes(n) } catch (e) { return e.name } })""": [
        *["RangeError"] * 3,
        "TypeError",
    ],
}


def test_values(piped, capsys):
    for code, expected in VALUES.items():
        piped.run(code, as_file=True)
        assert json.loads(capsys.readouterr().out) == expected, code


def test_inconsistent_comparators_give_the_order_of_node(piped, capsys):
    code = """
    let seed = 1, hash = 0;
    const random = () => (seed = (seed * 16807) % 2147483647);
    for (const length of [0, 1, 2, 20, 63, 64, 65, 200, 1000, 3001]) for (const m of [3, 1000]) {
      for (const compare of [(a, b) => a % m - b % m, (a, b) => (a % m > b % m ? 1 : -1),
                             () => random() % 2 - 0.5, (a, b) => (a % 7 ? a - b : NaN)]) {
        for (const n of Array.from({length}, random).sort(compare)) {
          hash = (hash * 31 + n) % 1000000007;
        }
      }
    }
    hash"""
    piped.run(code, as_file=True)
    assert json.loads(capsys.readouterr().out) == 313338145  # from Node.js 20


def test_all_own_properties_of_errors_and_results_can_be_logged(piped, capsys):
    piped.run("const log = e => print(JSON.stringify(e, Object.getOwnPropertyNames(e)))")
    for write, field, value in (
        ("insertOne({_id: 1})", "code", 11000),
        ("insertMany([{_id: 1}])", "code", 11000),
        ("deleteOne({_id: 1})", "deletedCount", 1),
    ):
        piped.run(f"try {{ log(db.c.{write}) }} catch (e) {{ log(e) }}")
        assert json.loads(capsys.readouterr().out)[field] == value


def test_messages_do_not_mix_with_json(piped, capsys):
    piped.db.c.insert_many({"_id": n} for n in range(2, 22))
    piped.run("use c\nquery\ndb = db.getSiblingDB('scripted')\ndb.c.find()")
    output, messages = capsys.readouterr()
    assert [json.loads(line)["_id"] for line in output.splitlines()] == [*range(1, 22)] * 2
    assert "warning: db is now the database c" in messages


def test_every_method_in_the_manual_exists(piped, capsys):
    text = "".join(page.read_text("utf-8") for page in (ROOT / "docs").rglob("*.md"))
    # A name with an underscore is PyMongo's.
    names = set(re.findall(r'\b(?:db|rs|sh)(?:\.\w+(?:\("[$\w]+"\))?)*\.[a-zA-Z]+(?=\()', text))
    assert len(names) > 30
    for name in names:
        piped.run(f"typeof {name}")
        assert capsys.readouterr().out == '"function"\n', name


def test_a_terminal_continues_and_has_no_selection_after_a_failed_use(piped, capsys):
    piped.session.is_interactive = True
    with pytest.raises(ScriptError, match="`use` has failed"):
        piped.run("db\nuse my shop\nclear\ndb.c.drop()")
    assert "choose a collection first" in capsys.readouterr().err
    assert piped.db.c.count_documents({}) == 1


def test_a_failed_command_ends_a_file_that_a_terminal_loads(piped, tmp_path):
    piped.session.is_interactive = True
    (script := tmp_path / "move.js").write_text("insert {_id: 1}\ndelete_doc 1")
    with pytest.raises(ScriptError, match=r"move\.js, line 1"):
        piped.run(f"load({json.dumps(str(script))})")
    assert piped.db.c.count_documents({}) == 1


def test_creating_what_exists_is_no_failure(piped):
    piped.run("use other\ncreate c\nit\nclear // all")
    assert piped.db.c.count_documents({}) == 0


def test_a_terminal_shows_a_cursor_in_pages(piped, capsys):
    piped.session.is_interactive = True
    piped.db.c.insert_many({"_id": n} for n in range(2, 26))
    for text, count in (("db.c.find()", 20), ("it", 5), ("query", 20)):
        piped.engine.run(translate("", text), "mongosh", shows_each=True)
        assert capsys.readouterr().out.count("_id") == count


def test_a_failed_command_takes_only_its_own_lines(piped):
    piped.session.is_interactive = True
    piped.run("insert {\n_id: ObjectId('x'),\nread: 1\n}\ninsert {\ninsert [{\n_id: 2.0}]\n1")
    assert list(map(repr, piped.db.c.distinct("_id"))) == ["1", "2.0"]


def test_the_arguments_of_commands_are_not_javascript(piped):
    piped.run("""insert [{_id: ".env"}, {_id: "(a)"}]
        delete_doc "(a)"
        query
        /*====*/
        update ".env" {r: /a/i}""")
    assert list(piped.db.c.find()) == [{"_id": 1}, {"_id": ".env", "r": Regex("a", "i")}]


def test_update_stores_a_regex_beside_a_condition_with_one(piped):
    piped.run("""update 1 {rows: [["Ab"], ["c"]]}
        update 1 {$pull: {rows: {$elemMatch: {$regex: "^a", $options: "i"}}},
                  $set: {r: /x/m}}""")
    assert piped.db.c.find_one() == {"_id": 1, "rows": [["c"]], "r": Regex("x", "m")}


def test_a_value_that_is_not_what_it_resembles_causes_one_warning(piped, capsys):
    piped.run("db.c.insertOne({a: [{$date: 1}, {$date: 2}], n: NumberLong(9007199254740993)})")
    rounded, wrapped = capsys.readouterr().err.splitlines()
    assert "give a string" in rounded
    assert "$date is an ordinary field" in wrapped


def test_types_are_printed_and_written_back(piped, capsys):
    document = {"_id": Int64(5), "patterns": [Regex("a/b", "sx"), Regex("(?i)a++")]}
    piped.db.c.insert_one(document)
    piped.run("read 5\nd = db.c.findOne({_id: 5})\nprint(d._id)\ndb.copy.insertOne(d)")
    printed = capsys.readouterr().out.replace("'", '"')
    assert (printed.count('{"_id": 5, '), printed.count('Long("5")')) == (2, 1)
    assert piped.db.copy.find_one() == document


def test_completion(piped):
    for before, word, expected in (
        ("", "db.c.ag", "db.c.aggregate("), ("db.c.find({a: ", "1}).so", "1}).sort("),
        ("use ", "c", "c "), ("", "rs.ini", "rs.initiate("), ("", "db.createU", "db.createUser("),
    ):  # fmt: skip
        assert completions(piped.session, piped.engine, before, word) == [expected]


@pytest.mark.long
def test_eval_files_and_exit_codes(server, tmp_path):
    (tmp_path / "library.js").write_text("const n = 2\nfunction fail() {\n  null.x\n}")
    main = tmp_path / "main.js"
    main.write_text(
        "#!/usr/bin/env mongosh\nload(__dirname + '/library.js')\nprint(db, m * n)\nfail()"
    )
    done = shell("--port", server.port, "shop", "--eval", "let m = 3", "--quiet", main)
    assert (done.returncode, done.stdout) == (1, "shop 6\n")
    assert "library.js, line 3: TypeError" in done.stderr
    assert shell(server.uri, "--eval", "5", "--eval", "db.hello().ok").stdout == "1\n"
    assert shell(server.uri, "--eval", "quit(7)").returncode == 7
    in_ascii = os.environ | {"PYTHONIOENCODING": "ascii"}
    assert shell(server.uri, text="print('Zoë')", env=in_ascii).stdout == "Zoë\n"
    assert '"$numberLong": "5"' in shell(server.uri, "--json", "--eval", "Long(5)").stdout


@pytest.mark.parametrize("indent", ["", "  "])
@pytest.mark.parametrize("text", ['"a) b; c"', "'x; y'", '"a &amp; b :("', "1 // 1) it's; b"])
def test_the_parsing_of_a_long_statement_is_linear(monkeypatch, text, indent):
    sizes, problem_in = [], syntax.problem_in
    monkeypatch.setattr(syntax, "problem_in", lambda c: sizes.append(len(c)) or problem_in(c))
    documents = f"{indent}{{\n  s: {text}\n{indent}}},\n" * 500
    source = f"db.c.insertMany([\n{documents}])\ndb.c.count()\n"
    assert translate("stdin", source).code.count("__shell.value") == 2
    assert sum(sizes) < 10 * len(source)


@pytest.mark.parametrize(
    "text", ["/[(/]/", r"/\(`/", "`a :(\nb`", "1 /* it's ( */", "1// (", "(4 / 2) / 2", "`${`a`}(`"]
)
def test_a_bracket_in_a_literal_does_not_hide_the_end_of_a_long_statement(text):
    documents = '{s: "a; b"},\n' * 60
    source = f"db.c.insertMany([{documents}{{s: {text}\n }}])\ndb.c.count()\n"
    assert translate("stdin", source).code.count("__shell.value") == 2


def test_the_time_of_a_file_is_rounded_as_in_node(piped, tmp_path, capsys):
    os.utime(tmp_path, ns=(0, 1861854005809092697))
    if tmp_path.stat().st_mtime_ns % 1000 != 697:
        pytest.skip("the file system does not store nanoseconds")
    piped.run(f"String(fs.statSync({json.dumps(str(tmp_path))}).mtimeMs)", as_file=True)
    assert "1861854005809.0928" in capsys.readouterr().out  # from Node.js 20
