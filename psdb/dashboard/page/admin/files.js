// The Files tab of a GridFS bucket.

import {callApi, changing, fetchFile, session, UPLOAD_BYTES_MAX, uploadFile} from "../api.js";
import {confirmDestruction, consequences, editButton, openDialog, saveFile, toast} from "../controls.js";
import {h, input, table} from "../dom.js";
import {bytes, full, moment} from "../format.js";
import {link} from "../routes.js";
import {applyUndoable} from "../undo.js";

/** Returns the bucket's name if a collection holds the files of one, given its database's collections. */
export function bucketOf(collection, names) {
  const bucket = collection.match(/^(.+)\.files$/)?.[1];
  return bucket && names.includes(`${bucket}.chunks`) ? bucket : null;
}

const fileNames = (files) => [...files].map((file) => file.name).join(", ");
export const bucketPlace = ({db, collection}) => ({db, bucket: collection.replace(/\.files$/, "")});

export async function filesTab(view, signal) {
  const where = bucketPlace(view.target);
  const {search, skip: start} = view.parameters;
  const {files, count, skip, size} = await callApi("files", {...where, search, skip: start}, signal);
  const rows = files.map((file) => h("tr", {},
    h("td", {class: "path"}, file.name), h("td", {class: "n"}, bytes(file.bytes)), h("td", {class: "n"}, file.uploaded !== null && moment(file.uploaded)),
    h("td", {class: "sample"}, file.metadata && h("code", {}, file.metadata)),
    h("td", {class: "pinned"}, h("button", {onclick: () => download(where, file)}, "Download"), " ", session.mayEdit && editButton("Delete", () => remove(view, where, file)))));
  return [
    h("div", {class: "toolbar"},
      h("input", {type: "search", class: "search", value: search, placeholder: "Find a file", "aria-label": "Find a file", onchange: (event) => view.change({search: event.target.value, skip: 0})}),
      h("div", {class: "pager"},
        h("button", {disabled: !skip, onclick: () => view.change({skip: Math.max(0, skip - size)})}, "Previous"),
        h("span", {}, files.length ? `${full(skip + 1)} to ${full(skip + files.length)} of ` : "0 of ", full(count)),
        h("button", {disabled: skip + size >= count, onclick: () => view.change({skip: skip + size})}, "Next")),
      uploadButton(where.db, where.bucket, () => view.refresh())),
    h("div", {class: "card listing files stacked"}, table(["Name", "Size", "Uploaded", "Metadata", ""], rows, "No files.")),
  ];
}

export const uploadButton = (db, bucket, done) => editButton("Upload file", () => uploadFiles(db, bucket, done));

/** Opens the dialog, with the `dropped` files chosen. `done(bucket)` is called after files were stored. */
export function uploadFiles(db, bucket, done, dropped) {
  const chooser = h("input", {type: "file", multiple: true, required: true, "aria-label": "Files"});
  if (dropped) chooser.files = dropped;
  const stored = new Set(); // a second attempt after a failure must not repeat these
  openDialog({
    title: `Upload files to ${db}`, action: "Upload", content: [chooser, input("GridFS bucket", "bucket", {value: bucket, required: true})],
    submit: async (values) => {
      const large = [...chooser.files].find((file) => file.size > UPLOAD_BYTES_MAX);
      if (large) throw new Error(`${large.name} is larger than 256 MiB. Use mongofiles.`);
      for (const file of [...chooser.files].filter((item) => !stored.has(item))) {
        try {
          await changing(uploadFile("uploadFile", file, {db, ...values, type: file.type}));
        } catch (error) {
          if (stored.size) window.dispatchEvent(new Event("stale"));
          error.message = `${file.name}: ${error.message}${stored.size ? ` (Already uploaded: ${fileNames(stored)}.)` : ""}`;
          throw error;
        }
        stored.add(file);
      }
      toast(`Uploaded ${fileNames(stored)}.`);
      done(values.bucket);
    },
  });
}

async function download(where, {key, name}) {
  try {
    saveFile(await fetchFile("downloadFile", {...where, key}), name);
  } catch (error) {
    toast(error.message, true);
  }
}

function remove(view, where, file) {
  confirmDestruction({
    title: `Delete ${file.name}?`, action: "Delete file", preview: () => ({content: `This deletes 1 file of ${bytes(file.bytes)}.`}),
    submit: async () => {
      await applyUndoable("deleteFile", {...where, key: file.key, version: file.version});
      toast(`Deleted ${file.name}.`);
      view.refresh();
    },
  });
}

export function dropBucket({target}) {
  const {db, bucket} = bucketPlace(target);
  confirmDestruction({
    title: `Drop the bucket ${db}.${bucket}?`, action: "Drop bucket",
    preview: () => consequences("dropBucket", {db, bucket}),
    submit: async (confirmed) => {
      await applyUndoable("dropBucket", {db, bucket, ...confirmed});
      toast(`Dropped the bucket ${bucket}.`);
      location.hash = link({db});
    },
  });
}
