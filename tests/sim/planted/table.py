"""The table of planted faults: source patches that each break one rule, and their detectors.

`hook` applies a patch when its module is imported. The `finders` run in order until one detects the
fault: `scripts` are the Raft scripts in tests/unit/raft, `storm` its randomized fault schedules,
`sim` the simulated replica sets, and `test` a single test for the rule.
"""

from __future__ import annotations

from sim.planted import answers, hosts, operations, protocol, storage, transactions
from sim.planted.fault import Fault

DRIVER = "psdb_shardsvr.replication.consensus.driver"
CANDIDATE, CORE, FOLLOWER = "psdb_raft.candidate", "psdb_raft.core", "psdb_raft.follower"
LEADER, LOG, STATE, VALUES = (
    "psdb_raft.leader", "psdb_raft.log", "psdb_raft.state", "psdb_raft.values",
)  # fmt: skip

FAULTS: tuple[Fault, ...] = (
    # -- hard state and disks ----------------------------------------------------------------------
    Fault(
        "a vote is sent before it is durable",
        (
            (
                STATE,
                "            (self.outbox if waits else ready)",
                "            (self.outbox if waits and not granted else ready)",
            ),
        ),
        script="votes_and_disk",
    ),
    Fault(
        "a candidate requests votes before its term is durable",
        (
            (
                STATE,
                (
                    "            waits = message.term > self.saved.term and message.term <= "
                    "self.term\n"
                ),
                "            waits = False\n",
            ),
        ),
        script="votes_and_disk",
    ),
    Fault(
        "the vote is lost in a restart",
        (
            (
                CORE,
                (
                    "        self.term, self.vote, self.saved = hard_state.term, hard_state.vote, "
                    "hard_state\n"
                ),
                "        self.term, self.vote, self.saved = hard_state.term, None, hard_state\n",
            ),
        ),
        script="votes_and_disk",
    ),
    Fault(
        "the election timeout ignores slow disks",
        (
            (
                CANDIDATE,
                "    state.reset_role_state()\n    state.role = Role.PRE_CANDIDATE\n",
                (
                    "    state.reset_role_state()\n    state.votes = None\n"
                    "    state.role = Role.PRE_CANDIDATE\n"
                ),
            ),
        ),
        finders=("scripts",),
        script="slow_disks",
    ),
    Fault(
        "the election timer runs before the candidate's vote is durable",
        ((FOLLOWER, "        if state.is_saving:\n            return\n", ""),),
        finders=("scripts",),
        script="slow_disks",
    ),
    Fault(
        "the term is lost in a restart",
        (
            (
                CORE,
                (
                    "        self.term, self.vote, self.saved = hard_state.term, hard_state.vote, "
                    "hard_state\n"
                ),
                (
                    "        self.term, self.vote = self.log.last_term, None\n"
                    "        self.saved = HardState(self.term)\n"
                ),
            ),
        ),
        script="restarts",
    ),
    Fault(
        "a follower acknowledges entries before they are durable",
        (
            (
                STATE,
                "        match = min(self.durable, self.matched)\n",
                "        match = self.matched\n",
            ),
        ),
        script="commit",
    ),
    Fault(
        "a leader counts its own entries before they are durable",
        (
            (
                LEADER,
                "state.quorum_value(state.durable, lambda progress: progress.match)",
                "state.quorum_value(state.log.last_index, lambda progress: progress.match)",
            ),
        ),
        script="commit",
    ),
    Fault(
        "a late flush report of truncated entries is accepted",
        (
            (CORE, "        if generation != self.generation:\n            return\n", ""),
            (
                CORE,
                '        assert index <= self.log.last_index, "durable index beyond the log"\n',
                "        index = min(index, self.log.last_index)\n",
            ),
        ),
        script="log_repair",
    ),
    Fault(
        "committed entries are applied before they are durable locally",
        (
            (
                CORE,
                "        committed = min(self.commit, self.durable)\n",
                "        committed = self.commit\n",
            ),
        ),
        script="commit",
    ),
    Fault(
        "a leader whose disk hangs does not step down",
        ((LEADER, "    if _disk_hangs(state):\n", "    if False:\n"),),
        finders=("scripts",),
        script="disk",
    ),
    Fault(
        "a snapshot is acknowledged before it is installed",
        (
            (
                STATE,
                "        self.generation += 1\n        self.durable = 0\n",
                "        self.generation += 1\n        self.durable = position.index\n",
            ),
            (FOLLOWER, "always=not state.installing", "always=True"),
        ),
        script="snapshots",
    ),
    # -- elections ---------------------------------------------------------------------------------
    Fault(
        "no pre-vote",
        (
            (
                CANDIDATE,
                "    if transfer:\n        _become_candidate(state, transfer=True)\n",
                "    if True:\n        _become_candidate(state, transfer=transfer)\n",
            ),
        ),
        finders=("scripts",),
        script="prevote",
    ),
    Fault(
        "a pre-vote ignores the candidate's log",
        (
            (
                CANDIDATE,
                (
                    "        and not state.has_active_leader\n"
                    "        and state.log.is_up_to_date(message.last_index, message.last_term)\n"
                ),
                "        and not state.has_active_leader\n",
            ),
        ),
        finders=("scripts",),
        script="prevote",
    ),
    Fault(
        "a vote ignores the candidate's log",
        (
            (
                CANDIDATE,
                (
                    "state.leader == message.sender)\n"
                    "        and state.log.is_up_to_date(message.last_index, message.last_term)\n"
                ),
                "state.leader == message.sender)\n",
            ),
            (
                CANDIDATE,
                (
                    "        and not state.has_active_leader\n"
                    "        and state.log.is_up_to_date(message.last_index, message.last_term)\n"
                ),
                "        and not state.has_active_leader\n",
            ),
        ),
        script="elections",
    ),
    Fault(
        "a longer log beats a higher last term",
        (
            (
                LOG,
                "        return (term, index) >= (self.last_term, self.last_index)\n",
                "        return (index, term) >= (self.last_index, self.last_term)\n",
            ),
        ),
        script="elections",
    ),
    Fault(
        "a member votes twice in a term",
        ((CANDIDATE, "        state.vote in {None, message.sender}\n        and ", "        "),),
        script="elections",
    ),
    Fault(
        "a vote request disturbs a group that has a leader",
        (
            (
                CORE,
                (
                    "        if isinstance(message, Vote) and not message.transfer and "
                    "self.has_active_leader:\n            return False\n"
                ),
                "",
            ),
            (CANDIDATE, "        and not state.has_active_leader\n", ""),
        ),
        finders=("scripts",),
        script="prevote",
    ),
    Fault(
        "a member does not report its higher term to the leader",
        (
            (
                CORE,
                (
                    "        if isinstance(message, Append | Heartbeat | InstallSnapshot):\n"
                    "            answer: Message = AppendResponse("
                ),
                (
                    "        if isinstance(message, Append | Heartbeat | InstallSnapshot):\n"
                    "            return\n            answer: Message = AppendResponse("
                ),
            ),
            (
                CORE,
                "        elif isinstance(message, PreVote):\n            answer = ",
                (
                    "        elif isinstance(message, PreVote):\n            return\n"
                    "            answer = "
                ),
            ),
        ),
        finders=("scripts",),
        script="prevote",
    ),
    Fault(
        "election timeouts are not randomized",
        (
            (
                STATE,
                "        self.timeout = ticks + self.below(max(1, ticks // 2))\n",
                "        self.timeout = ticks\n",
            ),
        ),
    ),
    Fault(
        "a leader without a quorum does not step down",
        (
            (
                LEADER,
                (
                    "    return state.quorum_value(1, lambda progress: "
                    "int(progress.silent_ticks < limit)) == 1\n"
                ),
                "    return bool(limit)\n",
            ),
        ),
        finders=("scripts",),
        script="check_quorum",
    ),
    Fault(
        "members reject candidates outside their configuration",
        (
            (
                CANDIDATE,
                "        state.vote in {None, message.sender}\n",
                (
                    "        state.vote in {None, message.sender}\n"
                    "        and message.sender in state.config.voters\n"
                ),
            ),
        ),
        finders=("scripts",),
        script="membership",
    ),
    Fault(
        "a member of priority 0 campaigns like the others",
        ((STATE, "(self.priority > 0 or self.is_caretaker)", "True"),),
        finders=("scripts",),
        script="learners",
    ),
    Fault(
        "a member of priority 0 with the longest log blocks its group",
        ((STATE, "(self.priority > 0 or self.is_caretaker)", "self.priority > 0"),),
    ),
    # -- the log -----------------------------------------------------------------------------------
    Fault(
        "entries of an older term are committed by counting",
        (
            (
                LEADER,
                "    if index <= state.commit or state.log.term_at(index) != state.term:\n",
                "    if index <= state.commit:\n",
            ),
        ),
        script="figure8",
    ),
    Fault(
        "entries are appended without the log-matching check",
        (
            (
                FOLLOWER,
                ("    return state.log.term_at(message.previous_index) == message.previous_term\n"),
                "    return state.log.term_at(message.previous_index) is not None\n",
            ),
        ),
        script="log_repair",
    ),
    Fault(
        "every append truncates the log after its entries",
        (
            (
                FOLLOWER,
                "    first = state.log.first_difference(message.last_index, runs)\n",
                "    first = runs[0][0] if runs else None\n",
            ),
        ),
        script="log_repair",
    ),
    Fault(
        "the commit index decreases",
        (
            (
                STATE,
                "        self.commit = max(self.commit, index)\n",
                "        self.commit = index\n",
            ),
        ),
        script="commit",
    ),
    Fault(
        "a heartbeat carries a commit index beyond the peer's log",
        (
            (
                LEADER,
                "        commit = min(progress.match, state.commit)\n",
                "        commit = state.commit\n",
            ),
            # The follower applies the same limit, which would hide the fault.
            (FOLLOWER, "commit_to(min(message.commit, known))", "commit_to(message.commit)"),
        ),
        script="flow_control",
    ),
    Fault(
        "a lost message is never sent again",
        (
            (
                LEADER,
                "        state.send(_append(state, message.sender, previous, previous))\n",
                "        pass\n",
            ),
        ),
        script="flow_control",
    ),
    Fault(
        "a lost probe is never sent again",
        (
            (
                LEADER,
                "    if progress.flow is Flow.PROBE:\n        progress.waiting = False\n",
                "    if progress.flow is Flow.PROBE:\n        pass\n",
            ),
        ),
        script="flow_control",
    ),
    Fault(
        "a response that predates the log's start blocks its peer",
        (
            (
                LEADER,
                (
                    "    elif progress.match < previous and state.log.term_at(previous) is None:\n"
                    "        progress.probe()\n"
                ),
                (
                    "    elif progress.match < previous and state.log.term_at(previous) is None:\n"
                    "        pass\n"
                ),
            ),
        ),
        script="snapshots",
    ),
    Fault(
        "a slow follower has no flow control",
        (
            (
                "psdb_raft.progress",
                (
                    "        return len(self.window) >= messages or "
                    "self.window_bytes >= size_bytes\n"
                ),
                "        return False\n",
            ),
        ),
        finders=("scripts",),
        script="flow_control",
    ),
    Fault(
        "an old snapshot is installed over a newer log",
        (
            (FOLLOWER, "    if position.index > state.commit:\n", "    if True:\n"),
            (
                FOLLOWER,
                "        if state.log.term_at(position.index) == position.term:\n",
                "        if False:\n",
            ),
        ),
        script="snapshots",
    ),
    Fault(
        "a snapshot's configuration is not installed",
        ((STATE, "        self.configs = [(config_index, config)]\n", ""),),
        script="snapshots",
    ),
    # -- membership --------------------------------------------------------------------------------
    Fault(
        "two membership changes run at a time",
        (
            (
                LEADER,
                (
                    "    if state.config_index > state.commit:\n"
                    '        return "another change of the configuration is not committed yet"\n'
                ),
                "",
            ),
        ),
        finders=("scripts",),
        script="membership",
    ),
    Fault(
        "the membership changes before an entry of the term is committed",
        (
            (
                LEADER,
                (
                    "    if not state.is_serving:\n"
                    '        return "no entry of this term is committed yet"\n'
                ),
                "",
            ),
        ),
        finders=("scripts",),
        script="membership",
    ),
    Fault(
        "two voters change at a time",
        (
            (
                LEADER,
                "    if len(added) + len(removed) > 1:\n",
                "    if len(added) + len(removed) > 9:\n",
            ),
        ),
        finders=("scripts",),
        script="membership",
    ),
    Fault(
        "a truncated configuration stays in effect",
        (
            (STATE, "            self.configs.pop()\n", "            break\n"),
            (STATE, "        assert index > self.config_index or not self.configs\n", ""),
        ),
        script="membership",
    ),
    Fault(
        "learners count toward the quorum",
        ((VALUES, "for member in self.members if member.voter]", "for member in self.members]"),),
        finders=("scripts",),
        script="learners",
    ),
    Fault(
        "a removed leader does not step down",
        ((LEADER, "        state.leaving = True\n", "        pass\n"),),
        finders=("scripts",),
        script="membership",
    ),
    # -- reads and hand-over -----------------------------------------------------------------------
    Fault(
        "a read does not confirm leadership",
        (
            (
                LEADER,
                (
                    "    confirmed = state.quorum_value(state.round, lambda progress: "
                    "progress.round)\n"
                ),
                "    confirmed = state.round\n",
            ),
        ),
        script="read_index",
    ),
    Fault(
        "a read is answered before an entry of the term is committed",
        (
            (
                LEADER,
                "    if not state.is_serving:\n        state.pending_reads.append(context)\n",
                "    if False:\n        state.pending_reads.append(context)\n",
            ),
        ),
        script="read_index",
    ),
    Fault(
        "a heartbeat sent before a read confirms it",
        (
            (
                LEADER,
                "    state.reads.append((state.round + 1, state.commit, context))\n",
                "    state.reads.append((state.round, state.commit, context))\n",
            ),
        ),
        script="read_index",
    ),
    Fault(
        "leadership is transferred to a member that lacks entries",
        ((LEADER, "    if state.progress[to].match == state.log.last_index:\n", "    if True:\n"),),
        finders=("scripts",),
        script="transfer",
    ),
    Fault(
        "a failed leadership transfer blocks writes forever",
        (
            (
                LEADER,
                "        if removed or state.transfer_ticks >= state.settings.election_ticks:\n",
                "        if removed:\n",
            ),
        ),
        finders=("scripts",),
        script="transfer",
    ),
    # -- the member --------------------------------------------------------------------------------
    Fault(
        "uncommitted writes stay in memory after a stepdown",
        (("psdb_store.log.raft_log", "        state.undo_to(versions.commit_index)\n", ""),),
        finders=("sim",),
    ),
    Fault(
        "a write is acknowledged before it is committed",
        (
            (
                "psdb_shardsvr.replication.replicated_writes",
                (
                    "    if limit is None:\n"
                    "        await replica_set.storage.engine.committed(index, lone=lone)\n"
                ),
                "    if limit is None:\n",
            ),
        ),
        finders=("sim",),
    ),
    Fault(
        "a member reports entries that are not durable to its leader",
        (
            (
                DRIVER,
                "self.core.durable_to(self.engine.journal.durable.index, self.storage",
                "self.core.durable_to(self.engine.journal.end.index, self.storage",
            ),
            (
                "psdb_shardsvr.replication.consensus.storage_queue",
                "        self._driver.engine.raft_log.receive(lines[operation.skip :])\n",
                (
                    "        self._driver.engine.raft_log.receive(lines[operation.skip :])\n"
                    "        self._driver._on_durable()\n"
                ),
            ),
        ),
        finders=("sim",),
    ),
    Fault(
        "retryable-write records are not loaded at startup",
        (("psdb_store.files.session_file", "    table.load(records)\n", "    table.load({})\n"),),
        finders=("sim",),
    ),
    Fault(
        "retryable-write records survive the rollback of their writes",
        (
            (
                "psdb_store.records.mvcc",
                "                self._sessions.put(*entry.session)\n",
                "                pass\n",
            ),
        ),
        finders=("sim",),
    ),
    Fault(
        "rolling back a statement drops the session's earlier ones",
        (
            (
                "psdb_store.records.mvcc",
                "self._sessions.put(*entry.session)",
                "self._sessions.put(entry.session[0], None)",
            ),
        ),
        finders=("sim",),
    ),
    Fault(
        "a new leader serves before its no-op is committed",
        (
            (
                DRIVER,
                "        return 0 < index <= self.engine.commit_index and self.core",
                "        return 0 < index and self.core",
            ),
        ),
        finders=("sim",),
    ),
    Fault(
        "term and vote are not written",
        (
            (
                "psdb_store.log.hard_state",
                "= term, vote\n        await self._save()\n",
                "= term, vote\n",
            ),
        ),
        finders=("sim",),
    ),
    Fault(
        "a follower applies uncommitted entries",
        (
            (
                DRIVER,
                "            self._apply_loop.advance(ready.committed)\n",
                "            self._apply_loop.advance(self.engine.log_end)\n",
            ),
        ),
        finders=("sim",),
    ),
    *transactions.FAULTS,
    *answers.FAULTS,
    *storage.FAULTS,
    *operations.FAULTS,
    *hosts.FAULTS,
    *protocol.FAULTS,
)
