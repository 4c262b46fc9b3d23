// The Users view: users and custom roles.

import {callApi, session} from "../api.js";
import {codeField} from "../code_input.js";
import {confirmDestruction, editButton, iconButton, openDialog, toast} from "../controls.js";
import {errorText, h, input, loading, replace, table} from "../dom.js";
import {plural} from "../format.js";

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
      h("div", {class: "heading"}, h("h1", {}, "Users"), editButton("Add user", () => this.editUser())),
      problem || h("div", {class: "card listing users stacked"}, table(["Name", "Database", "Roles", ""], users, "No users.")),
      !problem && [h("div", {class: "heading"}, h("h1", {}, "Custom roles"), editButton("Add role", () => this.editRole())),
        h("div", {class: "card listing roles stacked"}, table(["Name", "Database", "Inherits", "Privileges", ""], roles, "No custom roles."))]);
  }

  async run(call, request, outcome) {
    try {
      await callApi(call, request);
      toast(outcome);
    } finally {
      this.load();
    }
  }

  /** Returns an editable list of roles, and a function that reads it. */
  rolesInput(label, roles) {
    const row = ({role, db}) => {
      const node = h("div", {class: "role"}, input("Role", "role", {value: role, list: "role-names", required: true}),
        input("On database", "roleDb", {value: db, required: true}), iconButton("Remove", () => node.remove()));
      return node;
    };
    const rows = h("div", {}, roles.map(row));
    const node = h("fieldset", {}, h("legend", {}, label), rows, h("button", {type: "button", onclick: () => rows.append(row({}))}, "Grant a role"),
      h("datalist", {id: "role-names"}, [...BUILT_IN, ...this.roles.map(({name}) => name)].map((value) => h("option", {value}))));
    const read = () => [...rows.children].map((item) => ({role: item.querySelector("[name=role]").value, db: item.querySelector("[name=roleDb]").value}));
    return [node, read];
  }

  editUser(user) {
    const [roles, readRoles] = this.rolesInput("Roles", user?.roles || [{role: "read"}]);
    const password = input(user ? "New password (optional)" : "Password", "password", {type: "password", autocomplete: "new-password"});
    openDialog({
      title: user ? `User ${user.name}` : "Add a user", action: user ? "Save" : "Add user", content: [!user && identity(), password, roles],
      submit: ({name, db, password: text}) => (user
        ? this.run("updateUser", {name: user.name, db: user.db, password: text, grant: without(readRoles(), user.roles), revoke: without(user.roles, readRoles())}, `Saved the user ${user.name}.`)
        : this.run("createUser", {name, db, password: text, roles: readRoles()}, `Added the user ${name}.`)),
    });
  }

  editRole(role) {
    const [roles, readRoles] = this.rolesInput("Inherited roles", role?.roles || []);
    openDialog({
      title: role ? `Role ${role.name}` : "Add a role", action: role ? "Save" : "Add role",
      content: [!role && identity(), codeField("Privileges", "privileges", role?.privileges || "", {rows: 5, placeholder: PRIVILEGES}), roles],
      submit: ({name = role.name, db = role.db, privileges}) => this.run(role ? "updateRole" : "createRole", {name, db, privileges, roles: readRoles()}, `Saved the role ${name}.`),
    });
  }

  dropUser({name, db, roles}) {
    confirmDestruction({
      title: `Drop the user ${name}?`, action: "Drop user",
      describe: () => `This deletes 1 user of ${db}, with ${plural(roles.length, "role")}.${name === session.user ? " You are logged in with this name." : ""}`,
      submit: () => this.run("dropUser", {name, db}, `Dropped the user ${name}.`),
    });
  }

  dropRole({name, db}) {
    const holders = this.users.filter(({roles}) => roles.some((role) => role.role === name && role.db === db));
    confirmDestruction({
      title: `Drop the role ${name}?`, action: "Drop role", describe: () => `This revokes the role from ${plural(holders.length, "user")}.`,
      submit: () => this.run("dropRole", {name, db}, `Dropped the role ${name}.`),
    });
  }
}

function identity() {
  return h("div", {class: "fields"}, input("Name", "name", {required: true}), input("Defined in database", "db", {value: "admin", required: true}));
}
