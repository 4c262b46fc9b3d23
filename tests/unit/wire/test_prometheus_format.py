"""The Prometheus text format, with the metric names of the MongoDB exporter."""

from __future__ import annotations

from bson.int64 import Int64

from psdb_server.diagnostics.prometheus import exposition

DATA = {
    "serverStatus": {
        "process": "mongod",
        "uptime": 5.0,
        "opcounters": {"insert": Int64(3), "query": 4},
        "opLatencies": {"reads": {"latency": Int64(70), "ops": Int64(2)}},
        "metrics": {"commands": {"find": {"failed": 0, "total": 9}}},
        "storageEngine": {"supports $x": True},
    },
    "replSetGetStatus": {
        "members": [
            {"name": "a:1", "stateStr": "PRIMARY", "health": 1.0},
            {"name": 'b"\\\n', "stateStr": "SECONDARY", "health": 0.5},
        ]
    },
}
TEXT = r"""
# TYPE mongodb_rs_members_health untyped
mongodb_rs_members_health{member_idx="a:1",member_state="PRIMARY",rs_nm="rs"} 1
mongodb_rs_members_health{member_idx="b\"\\\n",member_state="SECONDARY",rs_nm="rs"} 0.5
# TYPE mongodb_ss_metrics_commands_find_failed untyped
mongodb_ss_metrics_commands_find_failed{rs_nm="rs"} 0
# TYPE mongodb_ss_metrics_commands_find_total untyped
mongodb_ss_metrics_commands_find_total{rs_nm="rs"} 9
# TYPE mongodb_ss_opLatencies_latency untyped
mongodb_ss_opLatencies_latency{op_type="reads",rs_nm="rs"} 70
# TYPE mongodb_ss_opLatencies_ops untyped
mongodb_ss_opLatencies_ops{op_type="reads",rs_nm="rs"} 2
# TYPE mongodb_ss_opcounters untyped
mongodb_ss_opcounters{legacy_op_type="insert",rs_nm="rs"} 3
mongodb_ss_opcounters{legacy_op_type="query",rs_nm="rs"} 4
# TYPE mongodb_ss_storageEngine_supports_x untyped
mongodb_ss_storageEngine_supports_x{rs_nm="rs"} 1
# TYPE mongodb_ss_uptime untyped
mongodb_ss_uptime{rs_nm="rs"} 5
# TYPE mongodb_up untyped
mongodb_up{rs_nm="rs"} 1
"""


def test_names_labels_and_values() -> None:
    assert exposition(DATA, {"rs_nm": "rs"}) == TEXT.lstrip()
