// The client of the dashboard's API.

const TOKEN_KEY = "psdb-edit-token";

export const UPLOAD_BYTES_MAX = 256 * 2 ** 20;

export class LoginRequired extends Error {}
export class TokenRequired extends Error {}

/** The current user, and whether they may edit data. */
export const session = {mayEdit: false, user: undefined};

// Unlike a cookie, local storage is not shared with other ports of the same host.
export const storeEditToken = (token) => localStorage.setItem(TOKEN_KEY, token);

async function post(path, body, contentType, signal) {
  const headers = {"Content-Type": contentType, "X-Edit-Token": localStorage.getItem(TOKEN_KEY) || ""};
  const response = await fetch(`/api/${path}`, {method: "POST", headers, body, signal});
  if (response.ok) return response;
  const {error, needsToken} = await response.json().catch(() => ({error: `HTTP ${response.status} ${response.statusText}`}));
  if (needsToken) throw new TokenRequired(error);
  throw response.status === 401 ? new LoginRequired(error) : new Error(error);
}

/** Calls the JSON API. An error response is thrown with its message. */
export async function callApi(call, body = {}, signal = undefined) {
  return (await post(call, JSON.stringify(body), "application/json", signal)).json();
}

/** Calls the API for a file, which is returned as a Blob. */
export async function fetchFile(call, body) {
  return (await post(call, JSON.stringify(body), "application/json")).blob();
}

export async function uploadFile(call, file, parameters, signal = undefined) {
  const query = new URLSearchParams({...parameters, name: file.name});
  return (await post(`${call}?${query}`, file, "application/octet-stream", signal)).json();
}
