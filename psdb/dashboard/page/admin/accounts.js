// The Users view: users and custom roles.

import {applyChange, callApi, loggingIn, session} from "../api.js";
import {codeField} from "../code_input.js";
import {confirmDestruction, consequences, editButton, iconButton, ifConsequences, openDialog, toast} from "../controls.js";
import {errorText, gapNotices, h, input, loading, replace, table, whenComplete} from "../dom.js";

const BUILT_IN = ["read", "readWrite", "dbAdmin", "userAdmin", "dbOwner", "readAnyDatabase", "readWriteAnyDatabase", "dbAdminAnyDatabase",
  "userAdminAnyDatabase", "clusterMonitor", "clusterAdmin", "backup", "restore", "root"];
const PRIVILEGES = '[\n  { resource: { db: "shop", collection: "orders" }, actions: ["find"] }\n]';

const roleName = ({role, db}) => `${role}@${db}`;
const badges = (roles) => h("td", {class: "sample"}, roles.map((role) => h("span", {class: "badge"}, roleName(role))));
const without = (roles, others) => roles.filter((role) => !others.some((other) => roleName(other) === roleName(role)));

export class AccountsView {
  constructor(onError) {
    this.onError = onError;
    this.node = h("div", {class: "accounts content"}, loading());
    this.users = [];
    this.roles = [];
  }

  async load() {
    let problem;
    try {
      Object.assign(this, await callApi("accounts"));
    } catch (error) {
      this.onError(error);
      problem = errorText(error.message);
    }
    const buttons = (edit, drop) => h("td", {class: "pinned"}, session.mayEdit && [editButton("Edit", edit), " ", editButton("Drop", drop)]);
    const start = ({name, db, roles}) => [h("td", {class: "path"}, name), h("td", {"data-label": "in"}, db), badges(roles)];
    const users = this.users.map((user) => h("tr", {}, start(user), buttons(() => this.editUser(user), () => this.dropUser(user))));
    const roles = this.roles.map((role) => h("tr", {}, start(role), h("td", {class: "sample"}, h("code", {}, role.privileges)), buttons(() => this.editRole(role), () => this.dropRole(role))));
    replace(this.node,
      h("div", {class: "heading"}, h("h1", {}, "Users"), h("div", {class: "buttons"},
        Boolean(session.user) && editButton("Change my password", changePassword), editButton("Add user", () => this.editUser()))),
      problem || h("div", {class: "card listing users stacked"}, gapNotices(this.gaps.users), table(["Name", "Database", "Roles", ""], users, whenComplete(this.gaps.users, "No users."))),
      !problem && [h("div", {class: "heading"}, h("h1", {}, "Custom roles"), editButton("Add role", () => this.editRole())),
        h("div", {class: "card listing roles stacked"}, gapNotices(this.gaps.roles),
          table(["Name", "Database", "Inherits", "Privileges", ""], roles, whenComplete(this.gaps.roles, "No custom roles.")))]);
  }

  async run(call, request, outcome) {
    await (call === "updateUser" ? updateUser(request) : applyChange(call, request));
    toast(outcome);
    this.load();
  }

  /** Returns an editable list of roles, and a function that reads it. */
  rolesInput(label, roles) {
    const edited = (edit) => {
      edit();
      rows.dispatchEvent(new Event("input", {bubbles: true}));
    };
    const row = ({role, db}) => {
      const node = h("div", {class: "role"}, input("Role", "role", {value: role, list: "role-names", required: true}),
        input("On database", "roleDb", {value: db, required: true}), iconButton("Remove", () => edited(() => node.remove())));
      return node;
    };
    const rows = h("div", {}, roles.map(row));
    const node = h("fieldset", {}, h("legend", {}, label), rows, h("button", {type: "button", onclick: () => edited(() => rows.append(row({})))}, "Grant a role"),
      h("datalist", {id: "role-names"}, [...BUILT_IN, ...this.roles.map(({name}) => name)].map((value) => h("option", {value}))));
    const read = () => [...rows.children].map((item) => ({role: item.querySelector("[name=role]").value, db: item.querySelector("[name=roleDb]").value}));
    return [node, read];
  }

  editUser(user) {
    const [roles, readRoles] = this.rolesInput("Roles", user?.roles || [{role: "read"}]);
    const password = input(user ? "New password (optional)" : "Password", "password", {type: "password", autocomplete: "new-password"});
    const changes = () => ({name: user.name, db: user.db, grant: without(readRoles(), user.roles), revoke: without(user.roles, readRoles())});
    openDialog({
      title: user ? `User ${user.name}` : "Add a user", action: user ? "Save" : "Add user", content: [!user && identity(), password, roles],
      preview: user && (() => ifConsequences("updateUser", changes(), "Save anyway")),
      submit: ({name, db, password: text}, confirmed) => (user
        ? this.run("updateUser", {...changes(), password: text, ...confirmed}, `Saved the user ${user.name}.`)
        : this.run("createUser", {name, db, password: text, roles: readRoles()}, `Added the user ${name}.`)),
    });
  }

  editRole(role) {
    const [roles, readRoles] = this.rolesInput("Inherited roles", role?.roles || []);
    openDialog({
      title: role ? `Role ${role.name}` : "Add a role", action: role ? "Save" : "Add role",
      content: [!role && identity(), codeField("Privileges", "privileges", role?.privileges || "", {rows: 5, placeholder: PRIVILEGES}), roles],
      previewsAtOnce: Boolean(role), preview: role && (() => consequences("updateRole", {name: role.name, db: role.db})),
      submit: ({name = role.name, db = role.db, privileges}, confirmed) => this.run(role ? "updateRole" : "createRole",
        {name, db, privileges, roles: readRoles(), version: role?.version, ...confirmed}, `Saved the role ${name}.`),
    });
  }

  dropUser({name, db}) {
    confirmDestruction({
      title: `Drop the user ${name}?`, action: "Drop user",
      preview: () => consequences("dropUser", {name, db}),
      submit: (confirmed) => this.run("dropUser", {name, db, ...confirmed}, `Dropped the user ${name}.`),
    });
  }

  dropRole({name, db, version}) {
    confirmDestruction({
      title: `Drop the role ${name}?`, action: "Drop role", preview: () => consequences("dropRole", {name, db}),
      submit: (confirmed) => this.run("dropRole", {name, db, version, ...confirmed}, `Dropped the role ${name}.`),
    });
  }
}

/** A session has its user's old password, so a change of that password replaces it. */
function updateUser(request) {
  const {user, source} = session;
  const {name, db, password} = request;
  if (!password || name !== user || db !== source) return applyChange("updateUser", request);
  return loggingIn(async () => {
    await applyChange("updateUser", request);
    await callApi("login", {user, source, password}).catch(() => {}); // otherwise the login form follows
  });
}

/** It needs only the action `changeOwnPassword`. */
function changePassword() {
  const {user, source} = session;
  const field = (label, name) => input(label, name, {type: "password", autocomplete: "new-password", required: true});
  openDialog({
    title: `Change the password of ${user}`, action: "Change password", content: [field("New password", "password"), field("Repeat it", "repeated")],
    submit: async ({password, repeated}) => {
      if (password !== repeated) throw new Error("The passwords differ.");
      await updateUser({name: user, db: source, password});
      toast("Changed your password.");
    },
  });
}

function identity() {
  return h("div", {class: "fields"}, input("Name", "name", {required: true}), input("Defined in database", "db", {value: "admin", required: true}));
}
