"""Runs the text of a finding's command in a JavaScript engine, with the helpers of `mongosh`."""

from __future__ import annotations

import json

import quickjs
from bson import json_util

_SHELL = """
let pending = null;
const run = command => {
  if (replies.length) return replies.shift();
  throw pending = command;
};
const db = {adminCommand: run, fsyncUnlock: () => run({fsyncUnlock: 1})};
const rs = {
  conf: () => run({replSetGetConfig: 1}).config,
  freeze: seconds => run({replSetFreeze: seconds}),
  initiate: (config = {}) => run({replSetInitiate: config}),
  reconfig: (config, options) =>
    run({replSetReconfig: {...config, version: rs.conf().version + 1}, ...options}),
  add(host) {
    const config = rs.conf();
    config.members.push({_id: Math.max(...config.members.map(one => one._id)) + 1, host});
    return rs.reconfig(config);
  },
};
try { (0, eval)(text) } catch (error) { if (error !== pending) throw error }
JSON.stringify(pending)
"""


def next_command(text, replies):
    """Return the command that a script sends after these replies, or None at its end.

    The script starts again for each command, so that the caller may be synchronous or not.
    """
    inputs = f"const text = {json.dumps(text)}, replies = {json_util.dumps(replies)};"
    return json_util.loads(quickjs.Context().eval(inputs + _SHELL))


def paste(client, text):
    replies = []
    while command := next_command(text, replies):
        replies.append(client.admin.command(command))
