// The import dialog: it previews a file as the server reads it, and then imports it.

import {changing, session, UPLOAD_BYTES_MAX, uploadFile} from "./api.js";
import {openDialog, READ_ONLY, toast} from "./controls.js";
import {documentTable} from "./document_table.js";
import {checkbox, choice, empty, errorText, h, input, notice, replace} from "./dom.js";
import {parseExtendedJson} from "./extended_json.js";
import {bytes, full, plural} from "./format.js";
import {offerUndo} from "./undo.js";

const MODES = [["insert", "Insert"], ["merge", "Merge into matches"], ["upsert", "Replace matches (upsert)"]];
const GRACES = [["stop", "Stop"], ["autoCast", "Keep it (autoCast)"], ["skipField", "Omit it (skipField)"], ["skipRow", "Omit the row (skipRow)"]];
const DATE_ORDERS = [["", "Detect"], ["dmy", "Day first (dmy)"], ["mdy", "Month first (mdy)"]];
const TOTALS = [["stop", "Stop"], ["skip", "Omit it (skip)"], ["keep", "Import it (keep)"]];
const APOSTROPHES = [["", "Remove before calls"], ["all", "Remove all (--unescapeFormulas)"], ["none", "Keep (--noUnescapeFormulas)"]];
const TYPES = ["string", "int32", "int64", "double", "decimal", "boolean", "date", "date(02/01/2006)", "date(01/02/2006)", "date(02.01.2006)",
  "objectId", "uuid", "json", "binary(base64)", "binary(hex)", "auto"];

/** Returns the collection that a file stands for, or nothing if a further dot leaves it in doubt. */
const collectionName = (name) => /^([^.]*)(\.[a-z][^.]*)?$/i.exec(name.replace(/\.(bz2|gz|xz|zip|zst)$/i, ""))?.[1] ?? "";

/** Opens the file chooser, and then the import dialog. */
export function chooseFile(target, done) {
  const chooser = h("input", {type: "file", onchange: () => importFile(chooser.files[0], target, done)});
  chooser.click();
}

// Each label names the flag of `psdb import`, because the warnings do.
function optionInputs() {
  const detected = (label, name) => input(`${label} (--${name})`, name, {placeholder: "detect"});
  return [
    h("div", {class: "fields"}, detected("Delimiter", "delimiter"), detected("Decimal mark", "decimal"), detected("Encoding", "encoding"),
      detected("Sheet", "sheet"), detected("Title lines", "skipLines"), input("Column names (--fields)", "fields", {placeholder: "from the header"}),
      choice("A cell of another type (--parseGrace)", "parseGrace", GRACES), choice("Dates with slashes (--dateOrder)", "dateOrder", DATE_ORDERS),
      choice("A row of sums (--totals)", "totals", TOTALS), choice("An apostrophe before a formula", "unescapeFormulas", APOSTROPHES)),
    checkbox("The first row is the header (--headerline)", "headerline"), checkbox("Infer no dates or nulls (--basicTypes)", "basicTypes"),
    checkbox("Omit empty cells (--ignoreBlanks)", "ignoreBlanks"), checkbox("Keep column names as written (--literalNames)", "literalNames"),
    checkbox("Read a.0, a.1 as an array (--useArrayIndexFields)", "useArrayIndexFields"),
    checkbox("Merge unedited cells too (--overwrite)", "overwrite"), checkbox("Accept mongosh notation (--legacy)", "legacy"),
  ];
}

/** `target` is the default destination. `done(target)` is called after documents were written. */
export function importFile(file, target, done) {
  if (!session.mayEdit || file.size > UPLOAD_BYTES_MAX) {
    toast(session.mayEdit ? `${file.name} is larger than 256 MiB. Use psdb import.` : READ_ONLY, true);
    return;
  }
  const preview = h("div", {class: "preview"});
  const typeInputs = h("div", {class: "fields"});
  const types = h("details", {open: true, hidden: true, onchange: () => check()}, h("summary", {}, "Column types (--columnType)"), typeInputs,
    h("datalist", {id: "column-types"}, TYPES.map((value) => h("option", {value}))));
  const options = h("details", {class: "options", onchange: () => check()}, h("summary", {}, "Options"), optionInputs());
  const form = openDialog({
    title: `Import ${file.name} (${bytes(file.size)})`, action: "Import",
    content: [
      h("div", {class: "fields", onchange: () => check()}, input("Database", "db", {value: target.db || "test", required: true}),
        input("Collection", "collection", {value: target.collection || collectionName(file.name), required: true})),
      h("div", {class: "fields", onchange: () => check()}, choice("Mode (--mode)", "mode", MODES), input("Match by (--upsertFields)", "upsertFields", {placeholder: "_id", disabled: true})),
      options, types, preview,
    ],
    submit: async (values) => {
      const warned = shownWarning;
      const isChosen = values.mode === "insert" && values.db === target.db && values.collection === target.collection;
      await (JSON.stringify(values) === checked.input ? checked.done : check());
      if (!checked.isValid || (shownWarning && shownWarning !== warned && !isChosen)) return false;
      let reply;
      isImporting = true;
      form.elements.confirm.disabled = true;
      try {
        reply = await changing(uploadFile("import", file, values));
      } catch (error) {
        check();
        throw error;
      } finally {
        isImporting = false;
      }
      report(reply, `${values.db}.${values.collection}`);
      if (values.mode !== "insert" && reply.written > 0) offerUndo(values, {isWrite: true, mayBeSingle: true, hasBatches: true});
      return done({db: values.db, collection: values.collection});
    },
  });
  // An edit may correct what the last check has refused, and a click on Import then checks it.
  form.addEventListener("input", () => { form.elements.confirm.disabled = isImporting; });
  let checking;
  let checked;
  let isImporting = false;
  let shownWarning = ""; // what happens to stored documents, which the user must have seen

  /** Shows an input for each column. They are kept while the columns stay the same, and with them the focus. */
  function showTypes(columns) {
    const shown = [...typeInputs.querySelectorAll("input")];
    if (JSON.stringify(shown.map(({name}) => name)) !== JSON.stringify(columns.map(([name]) => `columnType.${name}`))) {
      replace(typeInputs, columns.map(([name]) => input(name, `columnType.${name}`, {list: "column-types", value: form.elements[`columnType.${name}`]?.value})));
    }
    typeInputs.querySelectorAll("input").forEach((node, at) => { node.placeholder = node.value ? "detect" : columns[at][1]; });
    types.hidden = !columns.length;
  }

  function check() {
    form.elements.upsertFields.disabled = form.elements.mode.value === "insert";
    const values = Object.fromEntries(new FormData(form));
    checked = {input: JSON.stringify(values), isValid: false};
    checked.done = showPreview(values, checked);
    return checked.done;
  }

  async function showPreview(values, outcome) {
    checking?.abort();
    checking = new AbortController();
    preview.setAttribute("aria-busy", "true");
    if (!preview.childNodes.length) replace(preview, empty("Checking the file…"));
    try {
      const reply = await uploadFile("import", file, {...values, db: values.db || "test", collection: values.collection || "new", preview: "yes"}, checking.signal);
      showTypes(reply.columns);
      shownWarning = storedWarning(reply, values);
      outcome.isValid = reply.count > 0;
      replace(preview, Boolean(shownWarning) && notice(shownWarning), h("p", {class: "detected"}, reply.summary),
        reply.warnings.map((text) => notice(text)), reply.errors.map(errorText),
        reply.count > 0 && documentTable(reply.documents.map(parseExtendedJson)));
    } catch (error) {
      if (error.name === "AbortError") return;
      replace(preview, errorText(error.message));
      options.open = true;
    }
    form.elements.confirm.disabled = isImporting || !outcome.isValid;
    preview.removeAttribute("aria-busy");
  }

  check();
}

function storedWarning({existing, count, columns}, {db, collection, mode}) {
  if (mode !== "insert") {
    return `Up to ${plural(count, "stored document")} will be ${mode === "merge" ? "changed" : "replaced"} in ${db}.${collection}.`
      + `${columns.length ? " Cells keep the types that the collection has, unless you declare one." : ""}`;
  }
  if (!existing) return "";
  return `${db}.${collection} already exists${existing.gap ? "" : `, with ${plural(existing.count, "document")}`}. The file's documents will be added to it.`;
}

function report({written, unchanged, failed, errors, writeWarnings}, namespace) {
  const text = `Imported ${plural(written, "document")} into ${namespace}.${unchanged ? ` ${full(unchanged)} did not change.` : ""}`;
  if (!failed && !writeWarnings.length) toast(text);
  else {
    openDialog({
      title: failed ? `${plural(failed, "document")} could not be imported` : "Imported with warnings",
      content: [h("p", {}, text), errors.map(errorText), writeWarnings.map((text) => notice(text))],
    });
  }
}
