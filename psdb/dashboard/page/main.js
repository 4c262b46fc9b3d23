// Entry point of the page: routing, polling of the cluster state, and the login form.

import {AccountsView} from "./admin/accounts.js";
import {callApi, loggingIn, LoginRequired, session, storeEditToken, TokenRequired} from "./api.js";
import {ClusterView} from "./cluster.js";
import {suspendDialogs} from "./controls.js";
import {DataView} from "./data.js";
import {h, notice} from "./dom.js";
import {summarize} from "./health.js";
import {currentRoute} from "./routes.js";
import {forgetUndo} from "./undo.js";

const POLL_TIMEOUT_MS = 12_000; // the server answers within ten seconds, even without news
const RETRY_MS = 1000;

const main = document.getElementById("main");
const health = document.getElementById("health");
const warning = document.getElementById("warning");
const logout = document.getElementById("logout");
const account = document.getElementById("account");
const readOnly = document.getElementById("read-only");
const pause = (ms) => new Promise((done) => { setTimeout(done, ms); });

let cluster = new ClusterView();
let data = new DataView(failed);
let accounts;
let loggedIn = () => {};
let isLoggingOut = false;

/** Handles the initial URL and every later one. The edit token is removed from the address bar. */
async function navigate() {
  const token = location.hash.match(/^#token=(\w+)$/)?.[1];
  if (token) {
    storeEditToken(token);
    history.replaceState(null, "", "#/");
  }
  if (token || session.user === undefined) {
    try {
      updateSession(await callApi("session"));
    } catch (error) {
      failed(error);
      if (error instanceof TokenRequired) return;
    }
  }
  if (!document.getElementById("login")) route();
}

/** Returns whether the session is another one. Nothing that was shown to another user stays. */
function updateSession({mayEdit, user, source}) {
  const isOtherUser = session.user !== undefined && (user !== session.user || source !== session.source);
  const changed = isOtherUser || mayEdit !== session.mayEdit;
  if (isOtherUser) {
    cluster = new ClusterView();
    suspendDialogs()(false);
    forgetUndo();
  }
  Object.assign(session, {mayEdit, user, source});
  account.textContent = user && `${user}@${source}`;
  logout.hidden = !user;
  readOnly.hidden = mayEdit;
  if (changed) data = new DataView(failed);
  return changed;
}

function route() {
  const {view, ...place} = currentRoute();
  for (const item of document.querySelectorAll("[data-view]")) {
    if (item.dataset.view === (view || "cluster")) item.setAttribute("aria-current", "page");
    else item.removeAttribute("aria-current");
  }
  if (view === "data") {
    if (!data.node.isConnected) main.replaceChildren(data.node);
    data.open(place);
  } else if (view === "users") {
    accounts = new AccountsView(failed);
    main.replaceChildren(accounts.node);
    accounts.load();
  } else {
    main.replaceChildren(cluster.node);
    if (cluster.state) cluster.update({...cluster.state, points: []});
  }
}

function failed(error) {
  // Logging out reloads the page, which would discard what the user has typed into the form.
  if (isLoggingOut) return;
  if (error instanceof LoginRequired && !error.isOutdated && !document.getElementById("login")) showLogin(error);
  if (error instanceof TokenRequired && !document.getElementById("private")) showPrivate();
}

function showPrivate() {
  readOnly.hidden = true;
  setHealth("", "");
  session.mayEdit = false;
  main.replaceChildren(h("section", {id: "private", class: "card"}, h("h1", {}, "This dashboard is private"),
    h("p", {}, "Open the editing URL that PSDB printed at startup. Its token changes at every start.")));
}

/** What the user has typed into a dialog is kept, in case the same user logs in again. */
function showLogin({reason, outage}) {
  const previous = {...session};
  const resumeDialogs = suspendDialogs();
  account.textContent = "";
  warning.hidden = true;
  logout.hidden = true;
  readOnly.hidden = true;
  setHealth("", "");
  const message = h("p", {class: "error", role: "alert"});
  const state = h("p", {class: "error outage", role: "status"}, outage);
  const enter = (current) => {
    if (!form.isConnected) return;
    updateSession(current);
    cluster = new ClusterView();
    route();
    resumeDialogs(previous.user === session.user && previous.source === session.source);
    loggedIn();
  };
  // The tabs of a browser share a login, and the deployment may stop or start meanwhile.
  const watch = async () => {
    for (await pause(RETRY_MS); form.isConnected; await pause(RETRY_MS)) {
      await callApi("session").then(enter, (error) => { state.textContent = error.outage ?? error.message; });
    }
  };
  const input = (label, name, type, value) => h("label", {}, h("span", {}, label),
    h("input", {name, type, value, required: true, autocomplete: type === "password" ? "current-password" : "username"}));
  const form = h("form", {id: "login", class: "card", onsubmit: async (event) => {
    event.preventDefault();
    message.textContent = "";
    try {
      await loggingIn(() => callApi("login", Object.fromEntries(new FormData(form))));
      enter(await callApi("session"));
    } catch (error) {
      if (error.message !== state.textContent) message.textContent = error.message;
    }
  }}, h("h1", {}, "Log in"), state, Boolean(reason) && notice(reason), input("User name", "user", "text", ""), input("Password", "password", "password", ""),
  input("Authentication database", "source", "text", "admin"), message, h("button", {class: "main"}, "Log in"));
  main.replaceChildren(form);
  form.elements.user.focus();
  watch();
}

function setHealth(kind, text) {
  health.className = kind;
  health.textContent = text;
}

function showWarning(servers) {
  const text = `Users exist, but authentication is not enforced on ${servers.join(", ")}: `
    + "any client has full access without a password. Restart with --auth.";
  warning.hidden = !servers.length;
  // Screen readers announce every change of an alert.
  if (warning.textContent !== text) warning.textContent = text;
}

async function poll() {
  let after = 0;
  for (;;) {
    try {
      const state = await callApi("news", {after}, AbortSignal.timeout(POLL_TIMEOUT_MS));
      after = state.tick;
      // A poll that began before the token was stored still reports a read-only session.
      const isOther = state.mayEdit !== session.mayEdit || state.user !== session.user || state.source !== session.source;
      if (isOther && !document.getElementById("login") && updateSession(await callApi("session"))) {
        route();
        after = 0;
        continue;
      }
      cluster.update(state);
      if (state.sets && !state.loading) setHealth(...summarize(state));
      showWarning(state.unprotected || []);
    } catch (error) {
      if (error instanceof LoginRequired) {
        failed(error);
        await (error.isOutdated ? pause(RETRY_MS) : new Promise((done) => { loggedIn = done; }));
        after = 0;
      } else {
        if (error instanceof TokenRequired) failed(error);
        else {
          setHealth("bad", "Cannot reach the dashboard server");
          cluster.lose(error.message);
        }
        await pause(RETRY_MS);
      }
    }
  }
}

logout.addEventListener("click", async () => {
  isLoggingOut = true;
  // If the request fails, the reloaded page shows whether the session has ended.
  await Promise.allSettled([callApi("logout")]);
  location.reload();
});
window.addEventListener("stale", () => {
  if (data.node.isConnected) data.refresh();
  if (accounts?.node.isConnected) accounts.load();
});
window.addEventListener("hashchange", navigate);
await navigate();
poll();
