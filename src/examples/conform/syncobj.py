#!/usr/bin/env python3
"""Drives the unmodified pysyncobj through random runs, and writes each step for `conform`.

    pip install pysyncobj==0.3.17
    python3 syncobj.py --runs 100 | conform raft -
    python3 syncobj.py --runs 100 --bytes 40000 | conform raft -
    python3 syncobj.py --runs 100 --messages | conform raft -

The second log is refused. With large commands, the leader splits its entries into batches, and a
follower drops the entries behind each batch, even those that it has acknowledged.

The driver plays the clock, the clients and the network. As with TCP, a connection keeps its
messages in order, but it may stall or break. Standard error counts the runs with visible harm, in
which two nodes have applied different commands at one position.
"""

import argparse
import collections
import itertools
import json
import logging
import random
import sys
import zlib

import pysyncobj.syncobj
from pysyncobj import SyncObj, SyncObjConf, replicated
from pysyncobj.node import Node
from pysyncobj.transport import Transport

# ---- The mapping: `facts` and `state` say what the library does in the terms of raft.spec. ----
#
# The library's first index is 1, and that of the specification is 0. An entry of the library is a
# tuple of command, index and term. A checksum stands for the command, which may be large.

CANDIDATE, LEADER = 1, 2


def facts(sender, receiver, term, message):
    """Returns what a message claims. `term` is the sender's, since some messages carry none."""
    kind = message["type"]
    if kind == "request_vote":
        return [["asks", sender, term, message["last_log_index"] - 1, message["last_log_term"]]]
    if kind == "response_vote":
        return [["vote", sender, term, receiver]]
    if kind == "next_node_idx" and message["success"]:
        # The message names the index after the last one that is stored.
        return [["stored", sender, term, message["next_node_idx"] - 2]]
    if kind == "append_entries" and message["prevLogIdx"] is not None:
        rows = [
            ["entry", term, message["prevLogIdx"] - 1, message["prevLogTerm"]],
            ["decided", term, message["commit_index"] - 1],
        ]
        for command, index, entry_term in message["entries"]:
            rows.append(["entry", term, index - 1, entry_term])
            rows.append(["holds", index - 1, entry_term, zlib.crc32(command)])
        return rows
    return []


def state(store, old_log):
    """Returns a node's state after a step, and the facts about the entries that it has added."""
    log = store.log()
    old_rows = {(index - 1, term) for _, index, term in old_log}
    commands = {(index - 1, term): command for command, index, term in log}
    added = sorted(commands.keys() - old_rows)
    removed = sorted(old_rows - commands.keys())
    last, last_term = max(commands)
    role = store.private("raftState")
    values = {
        "term": store.raftCurrentTerm,
        "voted": store.private("votedForNodeId"),
        "candidate": role == CANDIDATE,
        "leader": role == LEADER,
        "last": last,
        "last_term": last_term,
        "commit": store.raftCommitIndex - 1,
        "done": store.raftLastApplied - 1,
        "end": last if role == LEADER else 0,
    }
    if added or removed:
        values["log"] = {"add": added, "remove": removed}
    return values, [["holds", *row, zlib.crc32(commands[row])] for row in added]


# ---- The mapping for --messages, with the same indexes and checksums. ----


def message_fields(message):
    """Gives a message the names of the Raft paper. A forwarded command has none."""
    kind = message["type"]
    if kind == "request_vote":
        return {
            "type": "RequestVote",
            "lastLogIndex": message["last_log_index"] - 1,
            "lastLogTerm": message["last_log_term"],
        }
    if kind == "response_vote":
        return {"type": "RequestVoteResult", "voteGranted": True}
    if kind == "next_node_idx" and message["success"]:
        match_index = message["next_node_idx"] - 2
        return {"type": "AppendEntriesResult", "success": True, "matchIndex": match_index}
    if kind == "next_node_idx":
        return {"type": "AppendEntriesResult", "success": False}
    if kind == "append_entries" and message["prevLogIdx"] is not None:
        return {
            "type": "AppendEntries",
            "prevLogIndex": message["prevLogIdx"] - 1,
            "prevLogTerm": message["prevLogTerm"],
            "entries": [
                {"term": term, "command": zlib.crc32(command)}
                for command, _, term in message["entries"]
            ],
            "leaderCommit": message["commit_index"] - 1,
        }
    return None


# ---- The driver. ----

# The library sends a command of 64 KiB or more in pieces, which the mapping does not cover.
COMMAND_BYTES_MAX = 60_000


class Store(SyncObj):
    """The application: a replicated list."""

    def __init__(self, name, names, transport):
        # The settings are the library's defaults, except that the driver calls `doTick`, and that
        # even a long run takes no snapshots, which the mapping does not cover.
        settings = SyncObjConf(
            autoTick=False, logCompactionMinEntries=sys.maxsize, logCompactionMinTime=sys.maxsize
        )
        others = [Node(other) for other in names if other != name]
        super().__init__(Node(name), others, settings, nodeClass=Node, transport=transport)
        self.values = []
        self.applied = []  # The facts about the entries that the current step has applied so far.

    @replicated
    def add(self, value, padding):
        self.values.append(value)

    def _SyncObj__doApplyCommand(self, command):
        """Wraps the private method through which each entry goes, also an empty one."""
        # The library counts the entry afterwards, so this is its index in the specification.
        self.applied.append(["applied", self.raftLastApplied, zlib.crc32(command)])
        return super()._SyncObj__doApplyCommand(command)

    def private(self, name):
        """Reads a field for which the library has no accessor."""
        return getattr(self, "_SyncObj__" + name)

    def log(self):
        return self.private("raftLog")[:]


class Endpoint(Transport):
    """Stands in for one node's TCP connections, and hands its messages to the cluster."""

    def __init__(self, cluster, name):
        super().__init__(None, None, None)
        self.cluster = cluster
        self.name = name

    def send(self, node, message):
        self.cluster.send(self.name, node.id, message)
        return True


class Cluster:
    """The state of one run."""

    def __init__(self, seed, node_count):
        # The library draws its timeouts from the module `random` too, so a seed repeats a run.
        random.seed(seed)
        self.seed = seed
        self.now = 0
        pysyncobj.syncobj.monotonicTime = lambda: self.now
        self.names = list(range(1, node_count + 1))
        # Each pair of sender and receiver has a queue of messages with their facts.
        self.queues = {pair: collections.deque() for pair in itertools.permutations(self.names, 2)}
        self.stalled = set()
        self.says = []  # The facts that the current step has sent so far.
        self.endpoints = {name: Endpoint(self, name) for name in self.names}
        self.stores = {name: Store(name, self.names, self.endpoints[name]) for name in self.names}
        for name, other in self.queues:
            self.endpoints[name]._onNodeConnected(Node(other))
        self.log_start()

    def log_start(self):
        print(json.dumps({"nodes": self.names, "note": f"seed {self.seed}"}))

    def take_random_step(self, event_id, padding):
        name, other = random.sample(self.names, 2)
        ready = [pair for pair, queue in self.queues.items() if queue and pair not in self.stalled]
        draw = random.random()
        if draw < 0.015:
            # The network heals, or isolates one node, or stalls some connections in one direction.
            isolated = {pair for pair in self.queues if name in pair}
            scattered = {pair for pair in self.queues if random.random() < 0.4}
            self.stalled = random.choice([set(), isolated, scattered])
        elif draw < 0.02:
            # A connection breaks, loses its messages, and is opened again.
            self.queues[name, other].clear()
            self.queues[other, name].clear()
        elif draw < 0.035:
            # The library only queues these commands. It takes them up in its next tick.
            for position in range(random.choice([1, 1, 8])):
                self.stores[name].add((event_id, position), padding)
        elif draw < 0.3 + self.seed % 3 * 0.15 or not ready:
            # The seed chooses how fast the clock runs, compared with the network.
            self.now += 0.1 / len(self.names)
            self.step(name, "tick", [], lambda: self.stores[name].doTick(0))
        else:
            self.deliver(*random.choice(ready))

    def send(self, sender, receiver, message):
        rows = facts(sender, receiver, self.stores[sender].raftCurrentTerm, message)
        self.says += rows
        self.queues[sender, receiver].append((message, rows))

    def deliver(self, sender, receiver):
        message, rows = self.queues[sender, receiver].popleft()
        receive = self.endpoints[receiver]._onMessageReceived
        note = f"{message['type']} from {sender}"
        self.step(receiver, note, rows, lambda: receive(Node(sender), message))

    def step(self, name, note, hears, handle_input):
        """Lets a node handle one input, and logs all that it has done as one line."""
        store = self.stores[name]
        old_log = store.log()
        self.says = []
        store.applied.clear()
        handle_input()
        values, holds = state(store, old_log)
        says = self.says + holds + store.applied
        line = {"node": name, "note": note, "hears": hears, "state": values, "says": says}
        print(json.dumps(line))

    def is_harmed(self):
        return any(
            first_value != second_value
            for first, second in itertools.combinations(self.stores.values(), 2)
            for first_value, second_value in zip(first.values, second.values)
        )


class MessageCluster(Cluster):
    """The same run, which logs each message and each applied entry, and no state."""

    def log_start(self):
        print(json.dumps({"type": "NewRun", "note": f"seed {self.seed}"}))
        self.seqs = {name: itertools.count(1) for name in self.stores}
        for name, store in self.stores.items():
            self.write(name, {"type": "Start"})
            self.tap_state_machine(name, store)

    def tap_state_machine(self, name, store):
        apply = store.private("doApplyCommand")

        def log_and_apply(command):
            # The library counts the entry afterwards, and its indexes are greater by one.
            index = store.raftLastApplied
            self.write(name, {"type": "Apply", "index": index, "command": zlib.crc32(command)})
            return apply(command)

        store._SyncObj__doApplyCommand = log_and_apply

    def send(self, sender, receiver, message):
        fields = message_fields(message)
        if fields:
            # An acknowledgement carries no term, so both ends log the sender's.
            fields |= {"from": sender, "to": receiver, "term": self.stores[sender].raftCurrentTerm}
            self.write(sender, fields)
        self.queues[sender, receiver].append((message, fields))

    def step(self, name, note, received, handle_input):
        if received:
            self.write(name, received)
        handle_input()

    def write(self, name, fields):
        print(json.dumps({"node": name, "seq": next(self.seqs[name]), **fields}))


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--nodes", type=int, default=3, help="the number of nodes")
    parser.add_argument("--runs", type=int, default=1, help="the number of runs, from seed 1 on")
    parser.add_argument("--steps", type=int, default=3000, help="the random events in each run")
    parser.add_argument("--bytes", type=int, default=10, help="the size of a command")
    parser.add_argument("--messages", action="store_true", help="log messages, and no state")
    options = parser.parse_args()
    if options.nodes < 2 or options.bytes > COMMAND_BYTES_MAX:
        parser.error(f"--nodes must be at least 2, and --bytes at most {COMMAND_BYTES_MAX}")
    logging.disable()

    padding = "x" * options.bytes
    harmed_seeds = []
    longest_log = 0
    for seed in range(1, options.runs + 1):
        cluster = (MessageCluster if options.messages else Cluster)(seed, options.nodes)
        for event_id in range(options.steps):
            cluster.take_random_step(event_id, padding)
        if cluster.is_harmed():
            harmed_seeds.append(seed)
        for store in cluster.stores.values():
            longest_log = max(longest_log, len(store.log()) - 1)
            store.destroy()
    print(f"{len(harmed_seeds)} of {options.runs} runs show harm", file=sys.stderr)
    if harmed_seeds:
        print("their seeds are", *harmed_seeds, file=sys.stderr)
    print(f"the longest Raft log ends with {longest_log} entries", file=sys.stderr)


if __name__ == "__main__":
    main()
