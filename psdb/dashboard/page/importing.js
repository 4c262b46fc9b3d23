// The import dialog: it previews a file as the server reads it, and then imports it.

import {session, uploadFile} from "./api.js";
import {openDialog, READ_ONLY, toast} from "./controls.js";
import {checkbox, empty, errorText, h, input, replace} from "./dom.js";
import {parseExtendedJson} from "./extended_json.js";
import {bytes, plural} from "./format.js";
import {documentTable} from "./values.js";

const BYTES_MAX = 256 * 2 ** 20;

/** Opens the file chooser, and then the import dialog. */
export function chooseFile(target, done) {
  const chooser = h("input", {type: "file", onchange: () => importFile(chooser.files[0], target, done)});
  chooser.click();
}

/** `target` is the default destination. `done(target)` is called after documents were written. */
export function importFile(file, target, done) {
  if (!session.mayEdit || file.size > BYTES_MAX) {
    toast(session.mayEdit ? `${file.name} is larger than 256 MiB. Use psdb import.` : READ_ONLY, true);
    return;
  }
  const preview = h("div", {class: "preview"});
  const options = h("details", {onchange: () => check()}, h("summary", {}, "Options"), h("div", {class: "fields"},
    input("Delimiter (--delimiter)", "delimiter", {placeholder: "detect"}), input("Decimal mark (--decimal)", "decimal", {placeholder: "detect"}),
    input("Encoding (--encoding)", "encoding", {placeholder: "detect"}), input("Sheet (--sheet)", "sheet", {placeholder: "detect"}),
    input("Title lines (--skipLines)", "skipLines", {placeholder: "detect"}), checkbox("Omit empty cells", "ignoreBlanks")));
  const form = openDialog({
    title: `Import ${file.name} (${bytes(file.size)})`, action: "Import",
    content: [
      h("div", {class: "fields"}, input("Database", "db", {value: target.db || "test", required: true}),
        input("Collection", "collection", {value: target.collection || file.name.split(".")[0], required: true})),
      options, preview,
    ],
    submit: async (values) => {
      const result = await uploadFile(file, values);
      const text = `Imported ${plural(result.written, "document")} into ${values.db}.${values.collection}.`;
      if (result.failed) {
        openDialog({title: `${plural(result.failed, "document")} could not be imported`, content: [h("p", {}, text), result.errors.map(errorText)]});
      } else toast(text);
      done({db: values.db, collection: values.collection});
    },
  });
  let checking;

  async function check() {
    checking?.abort();
    checking = new AbortController();
    form.elements.confirm.disabled = true;
    replace(preview, empty("Checking the file…"));
    try {
      const reply = await uploadFile(file, {...Object.fromEntries(new FormData(form)), preview: "yes"}, checking.signal);
      replace(preview, h("p", {class: "detected"}, reply.summary), reply.warnings.map((text) => h("p", {class: "notice"}, text)),
        reply.errors.map(errorText), reply.count > 0 && documentTable(reply.documents.map(parseExtendedJson)));
      form.elements.confirm.disabled = !reply.count;
    } catch (error) {
      if (error.name === "AbortError") return;
      replace(preview, errorText(error.message));
      options.open = true;
    }
  }

  check();
}
