// The import dialog: it previews a file as the server reads it, and then imports it.

import {session, UPLOAD_BYTES_MAX, uploadFile} from "./api.js";
import {openDialog, READ_ONLY, toast} from "./controls.js";
import {documentTable} from "./document_table.js";
import {checkbox, choice, empty, errorText, h, input, replace} from "./dom.js";
import {parseExtendedJson} from "./extended_json.js";
import {bytes, full, plural} from "./format.js";

const MODES = [["insert", "Insert"], ["merge", "Merge into matches"], ["upsert", "Replace matches (upsert)"]];
const GRACES = [["stop", "Stop"], ["autoCast", "Keep it (autoCast)"], ["skipField", "Omit it (skipField)"], ["skipRow", "Omit the row (skipRow)"]];
const DATE_ORDERS = [["", "Detect"], ["dmy", "Day first (dmy)"], ["mdy", "Month first (mdy)"]];
const TOTALS = [["stop", "Stop"], ["skip", "Omit it (skip)"], ["keep", "Import it (keep)"]];
const APOSTROPHES = [["", "Remove before calls"], ["all", "Remove all (--unescapeFormulas)"], ["none", "Keep (--noUnescapeFormulas)"]];
const TYPES = ["string", "int32", "int64", "double", "decimal", "boolean", "date", "date(02/01/2006)", "date(01/02/2006)", "date(02.01.2006)",
  "objectId", "uuid", "json", "binary(base64)", "binary(hex)", "auto"];

const notice = (text) => h("p", {class: "notice"}, text);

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
      h("div", {class: "fields", onchange: () => check({mayConfirm: true})}, input("Database", "db", {value: target.db || "test", required: true}),
        input("Collection", "collection", {value: target.collection || collectionName(file.name), required: true})),
      h("div", {class: "fields", onchange: () => check()}, choice("Mode (--mode)", "mode", MODES), input("Match by (--upsertFields)", "upsertFields", {placeholder: "_id", disabled: true})),
      options, types, preview,
    ],
    submit: async (values) => {
      report(await uploadFile("import", file, values), `${values.db}.${values.collection}`);
      done({db: values.db, collection: values.collection});
    },
  });
  let checking;

  /** Shows an input for each column. They are kept while the columns stay the same, and with them the focus. */
  function showTypes(columns) {
    const shown = [...typeInputs.querySelectorAll("input")];
    if (JSON.stringify(shown.map(({name}) => name)) !== JSON.stringify(columns.map(([name]) => `columnType.${name}`))) {
      replace(typeInputs, columns.map(([name]) => input(name, `columnType.${name}`, {list: "column-types", value: form.elements[`columnType.${name}`]?.value})));
    }
    typeInputs.querySelectorAll("input").forEach((node, at) => { node.placeholder = node.value ? "detect" : columns[at][1]; });
    types.hidden = !columns.length;
  }

  /** A click on Import ends the edit of the destination, so the check that follows must not disable the button. */
  async function check({mayConfirm = false} = {}) {
    checking?.abort();
    checking = new AbortController();
    form.elements.upsertFields.disabled = form.elements.mode.value === "insert";
    if (!mayConfirm) form.elements.confirm.disabled = true;
    preview.setAttribute("aria-busy", "true");
    if (!preview.childNodes.length) replace(preview, empty("Checking the file…"));
    try {
      const values = Object.fromEntries(new FormData(form));
      const reply = await uploadFile("import", file, {...values, db: values.db || "test", collection: values.collection || "new", preview: "yes"}, checking.signal);
      showTypes(reply.columns);
      replace(preview, h("p", {class: "detected"}, reply.summary), reply.warnings.map(notice), reply.errors.map(errorText),
        values.mode !== "insert" && notice(`Up to ${plural(reply.count, "stored document")} will be ${values.mode === "merge" ? "changed" : "replaced"}.`
          + `${reply.columns.length ? " Cells keep the types that the collection has, unless you declare one." : ""}`),
        reply.count > 0 && documentTable(reply.documents.map(parseExtendedJson)));
      form.elements.confirm.disabled = !reply.count;
    } catch (error) {
      if (error.name === "AbortError") return;
      replace(preview, errorText(error.message));
      form.elements.confirm.disabled = true;
      options.open = true;
    }
    preview.removeAttribute("aria-busy");
  }

  check();
}

function report({written, unchanged, failed, errors, writeWarnings}, namespace) {
  const text = `Imported ${plural(written, "document")} into ${namespace}.${unchanged ? ` ${full(unchanged)} did not change.` : ""}`;
  if (!failed && !writeWarnings.length) toast(text);
  else {
    openDialog({
      title: failed ? `${plural(failed, "document")} could not be imported` : "Imported with warnings",
      content: [h("p", {}, text), errors.map(errorText), writeWarnings.map(notice)],
    });
  }
}
