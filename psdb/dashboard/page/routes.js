// The page's URLs: `#/`, `#/users` and `#/data/DATABASE/COLLECTION/TAB?query=…`. A URL holds the whole query.

function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export function currentRoute() {
  const [path, ...search] = location.hash.replace(/^#\/?/, "").split("?");
  const [view, db, collection, tab] = path.split("/").map(decode);
  return {view, db, collection, tab, parameters: Object.fromEntries(new URLSearchParams(search.join("?")))};
}

/** Returns the URL of a collection's tab. Empty parameters are omitted. */
export function link({db, collection}, tab = "", parameters = {}) {
  const search = String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)));
  return `#/${["data", db, collection, tab].filter(Boolean).map(encodeURIComponent).join("/")}${search && `?${search}`}`;
}

/** Splits a namespace at its first dot. */
export function targetOf(namespace) {
  const [db, ...rest] = namespace.split(".");
  return {db, collection: rest.join(".")};
}
