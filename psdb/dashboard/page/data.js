// The data view: the list of collections, the selected database or collection, and the drop target for files.

import {bucketOf, bucketPlace, uploadFiles} from "./admin/files.js";
import {databasePage, databasesPage, SYSTEM_DATABASES} from "./admin/namespaces.js";
import {callApi, session} from "./api.js";
import {CollectionView} from "./collection.js";
import {editButton, toast} from "./controls.js";
import {empty, errorText, gapNotices, h, loading, replace} from "./dom.js";
import {chooseFile, importFile} from "./importing.js";
import {link} from "./routes.js";

export class DataView {
  constructor(onError) {
    this.onError = onError;
    this.target = {};
    this.databases = [];
    this.gaps = [];
    this.expanded = new Map();
    this.search = h("input", {type: "search", placeholder: "Find a collection", "aria-label": "Find a collection", oninput: () => this.drawList()});
    this.list = h("div", {class: "collections"}, loading());
    this.content = h("div", {class: "content"});
    const importButton = editButton("Import file", () => chooseFile({db: this.target.db}, (target) => this.imported(target)));
    this.node = h("div", {
      class: "data",
      ondragover: (event) => this.dragged(event, true),
      ondragleave: (event) => this.dragged(event, false),
      ondrop: (event) => this.dropped(event),
    }, h("aside", {"aria-label": "Collections"}, h("div", {class: "tools"}, this.search, importButton), this.list), this.content);
  }

  open({db, collection, tab, parameters}) {
    if (db !== this.target.db || collection !== this.target.collection || !collection) {
      this.target = {db, collection};
      this.view = collection && new CollectionView(this.target, () => this.loadList(), this.onError);
      this.overview = h("div", {class: "overview"}, loading());
      replace(this.content, this.view ? this.view.node : [this.overview, !db && h("div", {class: "drop-hint"},
        empty("Choose a collection, or drop a CSV, TSV, JSON or spreadsheet file here to import it."))]);
    }
    if (this.view) this.view.show(tab, parameters);
    else if (db) this.loadDatabase(db, this.overview);
    this.loadList();
  }

  refresh() {
    if (this.view) this.view.refresh();
    else this.open(this.target);
  }

  async loadDatabase(db, node) {
    try {
      replace(node, await databasePage(db));
    } catch (error) {
      this.onError(error);
      replace(node, h("h1", {}, db), errorText(error.message));
    }
  }

  /** A click on a database's name opens its page. On that page, it folds the list. */
  clickedDatabase(event, db) {
    const isCurrent = db === this.target.db && !this.target.collection;
    this.expanded.set(db, !isCurrent || !event.target.parentNode.open);
    if (isCurrent) return;
    event.preventDefault();
    location.hash = link({db});
  }

  dragged(event, isOver) {
    if (!event.dataTransfer.types.includes("Files")) return;
    event.preventDefault();
    this.node.classList.toggle("dropping", isOver);
  }

  dropped(event) {
    this.dragged(event, false);
    const {files} = event.dataTransfer;
    const isOnList = Boolean(event.target.closest("aside"));
    if (files.length && !isOnList && session.mayEdit && this.showsBucket) {
      const {db, bucket} = bucketPlace(this.target);
      uploadFiles(db, bucket, () => this.refresh(), files);
    } else if (files.length > 1) toast("Drop one file at a time.", true);
    else if (files.length) {
      // A file that is dropped on the list of collections becomes a new collection.
      const destination = isOnList ? {db: this.target.db} : this.target;
      importFile(files[0], destination, (target) => this.imported(target));
    }
  }

  get showsBucket() {
    const names = this.databases.find(({name}) => name === this.target.db)?.collections || [];
    return Boolean(this.view) && (this.view.tab === "files" || bucketOf(this.target.collection, names) !== null);
  }

  imported(target) {
    if (target.db === this.target.db && target.collection === this.target.collection) this.view.refresh();
    else location.hash = link(target);
  }

  async loadList() {
    try {
      const {databases, gap} = await callApi("databases");
      this.gaps = gap ? [`The full list of databases: ${gap}`] : [];
      this.databases = databases.sort((a, b) => SYSTEM_DATABASES.has(a.name) - SYSTEM_DATABASES.has(b.name));
      this.drawList();
      if (!this.target.db) replace(this.overview, databasesPage(this.databases, this.gaps));
    } catch (error) {
      this.onError(error);
      replace(this.list, errorText(error.message));
      if (!this.target.db) replace(this.overview, gapNotices([`The databases: ${error.message}`]));
    }
  }

  drawList() {
    const wanted = this.search.value.trim().toLowerCase();
    const sections = this.databases.map(({name: db, collections, kinds, gap}) => {
      const links = collections.map((collection, at) => {
        const bucket = bucketOf(collection, collections);
        const isChunks = collection.endsWith(".chunks") && collections.includes(collection.replace(/chunks$/, "files"));
        const kind = bucket ? "GridFS" : kinds[at];
        return !isChunks && `${db}.${collection}`.toLowerCase().includes(wanted) && h("a", {
          href: link({db, collection}, bucket ? "files" : ""), "aria-current": db === this.target.db && collection === this.target.collection && "page",
        }, bucket || collection, kind !== "collection" && h("small", {}, kind));
      }).filter(Boolean);
      const open = Boolean(wanted) || (this.expanded.get(db) ?? (db === this.target.db || !SYSTEM_DATABASES.has(db)));
      return (links.length > 0 || !wanted) && h("details", {open},
        h("summary", {onclick: (event) => this.clickedDatabase(event, db)}, db), links, gap && gapNotices([`Its collections: ${gap}`]));
    });
    const isEmpty = !this.gaps.length && this.databases.every(({name}) => SYSTEM_DATABASES.has(name));
    replace(this.list, isEmpty && empty("No data yet. Import a file here, or run ", h("code", {}, "psdb import FILE"), "."), sections, Boolean(this.target.db) && gapNotices(this.gaps));
    const current = this.list.querySelector("[aria-current]");
    const hidden = current && Math.abs(current.offsetTop - this.list.scrollTop - this.list.clientHeight / 2) > this.list.clientHeight / 2 - current.offsetHeight;
    if (hidden) this.list.scrollTop = current.offsetTop - this.list.clientHeight / 2;
  }
}
