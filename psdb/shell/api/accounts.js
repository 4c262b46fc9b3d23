// The methods of a database for logins, users and roles.

const host = require("host");
const { documentOf, nameOf, optionsOf, refuseOptions } = require("arguments");
const { invalid } = require("errors");
const { unsupported } = require("refusals");

function change(db, { passwordDigestor = "server", ...command }, writeConcern) {
  if (passwordDigestor === "client") throw unsupported("passwords that the client digests");
  if (passwordDigestor !== "server") throw invalid('passwordDigestor must be "client" or "server"');
  return db._write({ ...command, ...optionsOf({ writeConcern }) });
}

Object.assign(exports, {
  auth(name, password) {
    const { user, pwd, mechanism, ...rest } =
      typeof name === "object" ? name : { user: nameOf(name, "a user"), pwd: password };
    refuseOptions(rest);
    const login = optionsOf({
      username: user,
      password: pwd ?? (mechanism ? null : host.call("ask_password")),
      authSource: this._name,
      authMechanism: mechanism,
    });
    host.call("log_in", { connection: this._mongo._handle, login });
    return { ok: 1 };
  },

  logout() {
    host.call("log_in", { connection: this._mongo._handle, login: {} });
    return { ok: 1 };
  },

  createUser(definition, concern) {
    const { user, ...fields } = documentOf(definition, "the user");
    return change(this, { createUser: nameOf(user, "a user"), ...fields }, concern);
  },

  createRole(definition, concern) {
    const { role, ...fields } = documentOf(definition, "the role");
    return change(this, { createRole: nameOf(role, "a role"), ...fields }, concern);
  },

  updateUser(name, fields, concern) {
    return change(this, { updateUser: name, ...fields }, concern);
  },
  updateRole(name, fields, concern) {
    return change(this, { updateRole: name, ...fields }, concern);
  },
  changeUserPassword(name, pwd, concern) {
    return this.updateUser(name, { pwd }, concern);
  },
  dropUser(name, concern) {
    return change(this, { dropUser: name }, concern);
  },
  dropRole(name, concern) {
    return change(this, { dropRole: name }, concern);
  },
  dropAllUsers(concern) {
    return change(this, { dropAllUsersFromDatabase: 1 }, concern);
  },
  dropAllRoles(concern) {
    return change(this, { dropAllRolesFromDatabase: 1 }, concern);
  },
  getUser(name, options) {
    return this.runCommand({ usersInfo: name, ...optionsOf(options) }).users[0] ?? null;
  },
  getRole(name, options) {
    return this.runCommand({ rolesInfo: name, ...optionsOf(options) }).roles[0] ?? null;
  },
  getUsers(options) {
    return this.runCommand({ usersInfo: 1, ...optionsOf(options) });
  },
  getRoles(options) {
    return this.runCommand({ rolesInfo: 1, ...optionsOf(options) });
  },
});

// These methods have the names of their commands.
for (const [command, field] of Object.entries({
  grantPrivilegesToRole: "privileges",
  grantRolesToRole: "roles",
  grantRolesToUser: "roles",
  revokePrivilegesFromRole: "privileges",
  revokeRolesFromRole: "roles",
  revokeRolesFromUser: "roles",
})) {
  exports[command] = function (name, values, concern) {
    return change(this, { [command]: name, [field]: values }, concern);
  };
}
