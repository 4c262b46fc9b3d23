// The page: its views, the news that comes every second, and the login.

import {ClusterView} from "./cluster.js";
import {DataView} from "./data.js";
import {ask, h, LoginNeeded} from "./dom.js";

const main = document.getElementById("main");
const health = document.getElementById("health");
const warning = document.getElementById("warning");
const logout = document.getElementById("logout");
const pause = (ms) => new Promise((done) => { setTimeout(done, ms); });

let cluster = new ClusterView();
let data = new DataView(failed);
let loggedIn = () => {};

function route() {
  const [view, ...parts] = location.hash.replace(/^#\//, "").split("/");
  for (const one of document.querySelectorAll("[data-view]")) {
    if (one.dataset.view === (view || "cluster")) one.setAttribute("aria-current", "page");
    else one.removeAttribute("aria-current");
  }
  if (view === "data") {
    main.replaceChildren(data.node);
    data.open(parts);
  } else {
    main.replaceChildren(cluster.node);
    if (cluster.news) cluster.update({...cluster.news, points: []});
  }
}

function failed(error) {
  if (error instanceof LoginNeeded && !document.getElementById("login")) showLogin();
}

function showLogin() {
  logout.hidden = true;
  say("", "");
  const message = h("p", {class: "error", role: "alert"});
  const input = (label, name, type, value) => h("label", {}, h("span", {}, label),
    h("input", {name, type, value, required: true, autocomplete: type === "password" ? "current-password" : "username"}));
  const form = h("form", {id: "login", class: "card", onsubmit: async (event) => {
    event.preventDefault();
    message.textContent = "";
    try {
      await ask("login", Object.fromEntries(new FormData(form)));
      cluster = new ClusterView();
      data = new DataView(failed);
      route();
      loggedIn();
    } catch (error) {
      message.textContent = error.message;
    }
  }}, h("h1", {}, "Log in"), input("Name", "user", "text", ""), input("Password", "password", "password", ""),
  input("Database of the user", "source", "text", "admin"), message, h("button", {class: "main"}, "Log in"));
  main.replaceChildren(form);
  form.elements.user.focus();
}

function say(kind, text) {
  health.className = kind;
  health.textContent = text;
}

function judge(news) {
  const members = [...news.routers, ...news.sets.flatMap((set) => set.members)].filter((one) => !one.inside);
  const bad = members.filter((one) => ["DOWN", "SILENT"].includes(one.role));
  const headless = news.sets.filter((set) => set.role !== "" && !set.members.some((one) => one.role === "PRIMARY"));
  if (headless.length) say("bad", `${headless.map((set) => set.name).join(", ")}: no primary`);
  else if (bad.length) say("warn", `${bad.length} of ${members.length} servers down`);
  else say("good", members.length === 1 ? "1 server, well" : `${members.length} servers, all well`);
}

function showWarning(servers) {
  const text = `Users exist, but authentication is not enforced on ${servers.join(", ")}: `
    + "any client has full access without a password. Restart with --auth.";
  warning.hidden = !servers.length;
  // Screen readers announce every change of an alert.
  if (warning.textContent !== text) warning.textContent = text;
}

async function listen() {
  let after = 0;
  for (;;) {
    try {
      const news = await ask("news", {after});
      after = news.tick;
      logout.hidden = !news.user;
      cluster.update(news);
      if (news.sets) judge(news);
      showWarning(news.unprotected || []);
    } catch (error) {
      if (error instanceof LoginNeeded) {
        failed(error);
        await new Promise((done) => { loggedIn = done; });
        after = 0;
      } else {
        say("bad", "The dashboard has ended");
        await pause(1000);
      }
    }
  }
}

logout.addEventListener("click", async () => {
  await ask("logout");
  location.reload();
});
window.addEventListener("hashchange", route);
route();
listen();
