// The client of the dashboard's API.

const TOKEN_KEY = "psdb-edit-token";

export const UPLOAD_BYTES_MAX = 256 * 2 ** 20;

/**
 * `reason` says why a session has ended, if there was one. `isOutdated` means that the request
 * overlapped a login, so that the refusal may be of the session that the login has replaced.
 */
export class LoginRequired extends Error {}
export class TokenRequired extends Error {}
class Unreachable extends Error {}

const UNREACHABLE = "The dashboard's server does not answer. Check that it is running.";

/** The current user, and whether they may edit data. */
export const session = {mayEdit: false, user: undefined, source: ""};

const logins = {started: 0, ended: 0};

/** Runs `work`, which replaces the session. Refusals of requests that overlap it are marked `isOutdated`. */
export async function loggingIn(work) {
  logins.started += 1;
  try {
    await work();
  } finally {
    logins.ended += 1;
  }
}

// Unlike a cookie, local storage is not shared with other ports of the same host.
export const storeEditToken = (token) => localStorage.setItem(TOKEN_KEY, token);

/** Returns the response as `read` decodes it. An error response is thrown, with its fields. */
async function post(path, body, contentType, signal, read = (response) => response.json()) {
  const headers = {"Content-Type": contentType, "X-Edit-Token": localStorage.getItem(TOKEN_KEY) || ""};
  const earlierLogins = logins.ended;
  let response;
  let failure;
  try {
    response = await fetch(`/api/${path}`, {method: "POST", headers, body, signal});
    if (response.ok) return await read(response);
    failure = await response.json(); // the error page of a proxy is not JSON
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new Unreachable(response && !response.ok ? `${UNREACHABLE} (HTTP ${response.status})` : UNREACHABLE);
  }
  const {error, needsToken, ...fields} = failure;
  if (needsToken) throw new TokenRequired(error);
  if (response.status === 401) throw Object.assign(new LoginRequired(error), fields, {isOutdated: logins.started > earlierLogins});
  throw Object.assign(new Error(error), fields);
}

/** Calls the JSON API to read. */
export const callApi = (call, body = {}, signal = undefined) => post(call, JSON.stringify(body), "application/json", signal);

/**
 * Awaits a call that changes something. Its error has `isOfChange`, and also `mayHaveChanged` unless
 * nothing was changed, or `isStale` if another client has changed its subject. With `reload`, the window
 * then gets the event `stale`, and the page reloads its data.
 */
export async function changing(request, {reload = true} = {}) {
  try {
    return await request;
  } catch (error) {
    if (error instanceof Unreachable) Object.assign(error, {mayHaveChanged: true, message: `${error.message} It is unknown whether the change was made.`});
    else if ((error.mayHaveChanged || error.isStale) && reload) window.dispatchEvent(new Event("stale"));
    throw Object.assign(error, {isOfChange: true});
  }
}

/** Calls the JSON API to change something. */
export const applyChange = (call, body) => changing(callApi(call, body));

/** Calls the API for a file, which is returned as a Blob. */
export const fetchFile = (call, body, signal) => post(call, JSON.stringify(body), "application/json", signal, (response) => response.blob());

export function uploadFile(call, file, parameters, signal = undefined) {
  const query = new URLSearchParams({...parameters, name: file.name});
  return post(`${call}?${query}`, file, "application/octet-stream", signal);
}
