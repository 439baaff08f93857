#!/usr/bin/env python3
"""Single-decree Paxos with one bug, in random runs that are logged for `conform`.

    python3 paxos.py --runs 100 | conform paxos -
    python3 paxos.py --runs 100 --fixed | conform paxos -

Standard error counts the runs in which two different values were chosen. A test of outcomes would
notice the bug only in these runs.
"""

import argparse
import json
import random
import sys
from collections import namedtuple

NAMES = ["a", "b", "c"]
MAJORITY = len(NAMES) // 2 + 1

# A ballot is a pair of a round and its proposer's name. This one is lower than all others.
NO_BALLOT = (0, "")

# Only a property uses `accepted`: it reports the ballot and the value that were accepted last.
Message = namedtuple(
    "Message", "kind sender receiver ballot value accepted", defaults=[None, None, None]
)


class Node:
    """A proposer, an acceptor and a learner. Each handler returns the messages to send."""

    def __init__(self, name, is_fixed):
        self.name = name
        self.is_fixed = is_fixed
        # The acceptor's state is on disk, and survives a restart.
        self.promised = NO_BALLOT
        self.accepted = NO_BALLOT
        self.accepted_value = None
        self.restart()

    def restart(self):
        """Clears the proposer's state, which is only in memory."""
        self.ballot = None
        self.wanted = None
        self.is_preparing = False
        self.promises = {}
        self.voters = set()

    def receive(self, message):
        return getattr(self, "on_" + message.kind)(message)

    def on_request(self, message):
        # The node's own acceptor promises at once. That promise is on disk, so the node never uses
        # this ballot again, even after a restart.
        self.ballot = self.promised = (self.promised[0] + 1, self.name)
        self.wanted = message.value
        self.is_preparing = True
        self.promises = {self.name: (self.accepted, self.accepted_value)}
        self.voters = set()
        others = [name for name in NAMES if name != self.name]
        return [Message("prepare", self.name, name, self.ballot) for name in others]

    def on_prepare(self, message):
        if message.ballot <= self.promised:
            return []
        self.promised = message.ballot
        report = {"accepted": self.accepted, "value": self.accepted_value}
        return [Message("promise", self.name, message.sender, message.ballot, **report)]

    def on_promise(self, message):
        if not self.is_preparing or message.ballot != self.ballot:
            return []
        self.promises[message.sender] = (message.accepted, message.value)
        if len(self.promises) < MAJORITY:
            return []
        self.is_preparing = False
        # The value of the highest accepted ballot may already be chosen, so it must be kept.
        highest, value = max(self.promises.values(), key=lambda promise: promise[0])
        if highest == NO_BALLOT:
            value = self.wanted
        return [Message("accept", self.name, name, self.ballot, value) for name in NAMES]

    def on_accept(self, message):
        if message.ballot < self.promised:
            return []
        # The bug is to leave this out. An acceptor that has missed the prepare of this ballot can
        # then accept a lower ballot afterwards, and forget a value that is already chosen.
        if self.is_fixed:
            self.promised = message.ballot
        self.accepted = message.ballot
        self.accepted_value = message.value
        return [Message("vote", self.name, message.sender, message.ballot, message.value)]

    def on_vote(self, message):
        if message.ballot != self.ballot or message.sender in self.voters:
            return []
        self.voters.add(message.sender)
        if len(self.voters) != MAJORITY:
            return []
        return [Message("chosen", self.name, "client", value=message.value)]


def number(ballot):
    """The specification writes 0 for "no ballot"."""
    return 0 if ballot == NO_BALLOT else ballot


def facts(message):
    """Returns what a message claims. A prepare only asks, and claims nothing."""
    if message.kind == "promise":
        rows = [["promise", message.sender, message.ballot, number(message.accepted)]]
        if message.accepted != NO_BALLOT:
            rows.append(["proposal", message.accepted, message.value])
        return rows
    if message.kind == "accept":
        return [["proposal", message.ballot, message.value]]
    if message.kind == "vote":
        return [["vote", message.sender, message.ballot]]
    if message.kind == "chosen":
        return [["chosen", message.value]]
    return []


def state(node):
    return {
        "preparing": [node.ballot] if node.is_preparing else [],
        "promised": number(node.promised),
        "accepted": number(node.accepted),
    }


def log_step(node, note, **fields):
    print(json.dumps({"node": node.name, "note": note, "state": state(node), **fields}))


def run(seed, step_count, is_fixed):
    """Logs one random run, and returns the values that clients were told are chosen."""
    print(json.dumps({"nodes": NAMES, "note": f"seed {seed}"}))
    rng = random.Random(seed)
    nodes = {name: Node(name, is_fixed) for name in NAMES}
    in_flight, chosen = [], set()
    for step in range(step_count):
        node, draw = nodes[rng.choice(NAMES)], rng.random()
        if draw < 0.02:
            node.restart()
            log_step(node, "restart", restart=True)
        elif draw < 0.15 or not in_flight:
            value = f"v{step}"
            in_flight += node.receive(Message("request", "client", node.name, value=value))
            given = [["proposer", node.ballot, node.name]]
            log_step(node, f"request for {value}", given=given, says=[["wanted", value]])
        else:
            # Any message may be next. One in 10 is duplicated, and one in 10 is lost.
            message = rng.choice(in_flight)
            if rng.random() >= 0.1:
                in_flight.remove(message)
            if rng.random() < 0.1:
                continue
            node = nodes[message.receiver]
            replies = node.receive(message)
            in_flight += [reply for reply in replies if reply.receiver != "client"]
            chosen |= {reply.value for reply in replies if reply.receiver == "client"}
            says = [fact for reply in replies for fact in facts(reply)]
            log_step(node, f"{message.kind} from {message.sender}", hears=facts(message), says=says)
    return chosen


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=1, help="the number of runs, from seed 1 on")
    parser.add_argument("--steps", type=int, default=100, help="the random events in each run")
    parser.add_argument("--fixed", action="store_true", help="run without the bug")
    options = parser.parse_args()
    seeds = range(1, options.runs + 1)
    harmed_count = sum(len(run(seed, options.steps, options.fixed)) > 1 for seed in seeds)
    print(f"{harmed_count} of {options.runs} runs chose two different values", file=sys.stderr)


if __name__ == "__main__":
    main()
