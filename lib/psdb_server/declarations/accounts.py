"""Declarations of the commands that manage users and roles."""

from __future__ import annotations

from functools import partial
from typing import Final

from psdb_server.arguments.fields import Field
from psdb_server.auth.rules import derived, on_cluster, on_database
from psdb_server.declarations.model import Resend, control

_change: Final = partial(control, target="text", writes=True, write_concern=True)


COMMANDS: Final = (
    _change(
        "_mergeAuthzCollections",
        "Restore users and roles.",
        (
            Field("tempUsersCollection", "string"),
            Field("tempRolesCollection", "string"),
            Field("db", "string", required=True),
            Field("drop", "safe bool"),
        ),
        rule=derived("user_rules", "require_merge_collections"),
        admin_only=True,
        target="any",
    ),
    _change(
        "createRole",
        "Create a role.",
        (
            Field("privileges", "objects", required=True),
            Field("roles", "array", required=True),
            Field("authenticationRestrictions", "array"),
        ),
        rule=derived("user_rules", "require_create"),
    ),
    _change(
        "createUser",
        "Create a user.",
        (
            Field("pwd", "string"),
            Field("customData", "object"),
            Field("digestPassword", "safe bool"),
            Field("authenticationRestrictions", "array"),
            Field("mechanisms", "array"),
            Field("roles", "array", required=True),
        ),
        rule=derived("user_rules", "require_create"),
    ),
    _change(
        "dropAllRolesFromDatabase",
        "Drop all roles of a database.",
        rule=on_database("dropRole"),
        target="any",
    ),
    _change(
        "dropAllUsersFromDatabase",
        "Drop all users of a database.",
        rule=on_database("dropUser"),
        target="any",
    ),
    _change("dropRole", "Drop a role.", rule=on_database("dropRole")),
    _change("dropUser", "Drop a user.", rule=on_database("dropUser")),
    _change(
        "grantPrivilegesToRole",
        "Grant privileges to a role.",
        (Field("privileges", "objects", required=True),),
        rule=derived("user_rules", "require_grant"),
    ),
    _change(
        "grantRolesToRole",
        "Grant roles to a role.",
        (Field("roles", "array", required=True),),
        rule=derived("user_rules", "require_grant"),
    ),
    _change(
        "grantRolesToUser",
        "Grant roles to a user.",
        (Field("roles", "array", required=True),),
        rule=derived("user_rules", "require_grant"),
    ),
    control(
        "invalidateUserCache",
        "Invalidate cached users and roles.",
        rule=on_cluster("invalidateUserCache"),
        admin_only=True,
    ),
    _change(
        "revokePrivilegesFromRole",
        "Revoke privileges from a role.",
        (Field("privileges", "objects", required=True),),
        rule=derived("user_rules", "require_revoke"),
    ),
    _change(
        "revokeRolesFromRole",
        "Revoke roles from a role.",
        (Field("roles", "array", required=True),),
        rule=derived("user_rules", "require_revoke"),
    ),
    _change(
        "revokeRolesFromUser",
        "Revoke roles from a user.",
        (Field("roles", "array", required=True),),
        rule=derived("user_rules", "require_revoke"),
    ),
    control(
        "rolesInfo",
        "Describe roles.",
        (
            Field("showAuthenticationRestrictions", "safe bool"),
            Field("showBuiltinRoles", "safe bool"),
            Field("showPrivileges"),
        ),
        rule=derived("user_rules", "require_roles_info"),
        read_concern=True,
        read_preference=True,
        resend=Resend.ALWAYS,
    ),
    _change(
        "updateRole",
        "Update a role.",
        (
            Field("privileges", "objects"),
            Field("roles", "array"),
            Field("authenticationRestrictions", "array"),
        ),
        rule=derived("user_rules", "require_update_role"),
    ),
    _change(
        "updateUser",
        "Update a user.",
        (
            Field("pwd", "string"),
            Field("customData", "object"),
            Field("digestPassword", "safe bool"),
            Field("authenticationRestrictions", "array"),
            Field("mechanisms", "array"),
            Field("roles", "array"),
        ),
        rule=derived("user_rules", "require_update_user"),
    ),
    control(
        "usersInfo",
        "Describe users.",
        (
            Field("showAuthenticationRestrictions", "safe bool"),
            Field("showCredentials", "safe bool"),
            Field("showCustomData", "safe bool"),
            Field("showPrivileges", "safe bool"),
            Field("filter", "object"),
        ),
        rule=derived("user_rules", "require_users_info"),
        read_concern=True,
        read_preference=True,
        resend=Resend.ALWAYS,
    ),
)
