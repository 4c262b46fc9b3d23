"""An operator who knows only what the servers' findings say, and does exactly that."""

from __future__ import annotations

import re

from sim.hosts.deployment import admin


async def findings_of(group):
    """Return the findings of a set's running members."""
    replies = [await admin(node, {"psdbHealth": 1}) for node in group.running]
    return [finding for reply in replies for finding in reply["findings"]]


async def run_command(cluster, finding):
    """Run the `mongosh` command of a finding, on the server that it names."""
    node, text = cluster.node_at(finding["runOn"]), finding["command"]
    if text == "rs.reconfig(rs.conf(), {force: true})":
        config = (await admin(node, {"replSetGetConfig": 1}))["config"]
        await admin(node, {"replSetReconfig": config, "force": True})
    else:
        size = re.fullmatch(r"db.adminCommand\({replSetResizeOplog: 1, size: (\d+)}\)", text)[1]
        await admin(node, {"replSetResizeOplog": 1, "size": int(size)})


async def apply_one(cluster, group):
    """Apply the least drastic remedy that is named, and return its kind, or ""."""
    findings = await findings_of(group)
    for finding in findings:
        if finding["kind"] in ("unreachable", "unresolvedName"):
            if not (node := cluster.node_at(finding["member"])).is_on:
                await node.start()
                return finding["kind"]
    for finding in findings:
        if finding["kind"] in ("fullArbiter", "lostVoters"):
            await run_command(cluster, finding)
            return finding["kind"]
    return ""
