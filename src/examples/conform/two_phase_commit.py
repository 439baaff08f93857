#!/usr/bin/env python3
"""Two-phase commit with presumed abort, in random runs that are logged for `conform`.

    python3 two_phase_commit.py --runs 100 | conform two-phase-commit -
    python3 two_phase_commit.py --runs 100 --mistake commit-on-timeout | conform two-phase-commit -

Each run is one transaction. The program is correct unless a mistake is chosen. Standard error
counts the runs with visible harm, in which the transaction is both committed and aborted.
"""

import argparse
import json
import random
import sys
from collections import namedtuple

COORDINATOR = "tm"
PARTICIPANTS = ["x", "y", "z"]

Message = namedtuple("Message", "kind sender receiver")


class Coordinator:
    """Decides the outcome. Each handler returns the messages to send."""

    def __init__(self, mistake):
        self.name = COORDINATOR
        self.mistake = mistake
        # This is on disk. `has_begun` stands for a counter that keeps transaction ids unique.
        self.has_begun = False
        self.has_record = False  # The commit record, which lists the participants.
        # This is only in memory.
        self.is_counting = False
        self.votes = set()
        self.acknowledgements = set()

    def begin(self):
        self.has_begun = True
        self.is_counting = True
        return self.to_all("prepare")

    def receive(self, message):
        if message.kind == "yes" and self.is_counting:
            self.votes.add(message.sender)
            return self.commit() if len(self.votes) == len(PARTICIPANTS) else []
        if message.kind == "yes":
            # The participant is in doubt. Without a commit record, the answer is "abort".
            return [Message("commit" if self.has_record else "abort", self.name, message.sender)]
        if message.kind == "no" and self.is_counting:
            return self.abort()
        if message.kind == "done" and self.has_record:
            self.acknowledgements.add(message.sender)
            # Once nobody is in doubt any more, the coordinator may forget the transaction.
            if len(self.acknowledgements) == len(PARTICIPANTS):
                self.has_record = False
        return []

    def timeout(self):
        if self.is_counting:
            return self.commit() if self.mistake == "commit-on-timeout" else self.abort()
        return self.to_all("commit") if self.has_record else []

    def restart(self):
        # A crash before the commit record aborts the transaction, with nothing written or sent.
        self.is_counting = False
        self.votes = set()
        self.acknowledgements = set()
        return []

    def commit(self):
        self.is_counting = False
        self.has_record = True
        return self.to_all("commit") + [Message("success", self.name, "client")]

    def abort(self):
        self.is_counting = False
        return self.to_all("abort") + [Message("failure", self.name, "client")]

    def to_all(self, kind):
        return [Message(kind, self.name, name) for name in PARTICIPANTS]


class Participant:
    """Votes, and then follows the coordinator. Each handler returns the messages to send."""

    def __init__(self, name, mistake, rng):
        self.name = name
        self.mistake = mistake
        self.rng = rng
        # The phase is on disk. It is "working", "in doubt", "committed" or "aborted".
        self.phase = "working"

    def receive(self, message):
        if message.kind == "prepare":
            if self.phase == "working":
                # Now and then the writes cannot be prepared, as after a conflict over a lock.
                self.phase = "aborted" if self.rng.random() < 0.1 else "in doubt"
            return self.reply()
        if self.phase == "in doubt":
            self.phase = "committed" if message.kind == "commit" else "aborted"
        # Only a commit is acknowledged, because the coordinator keeps no record of an abort.
        return self.reply() if self.phase == "committed" else []

    def timeout(self):
        # A participant in doubt must not decide alone. It repeats its vote to ask for the outcome.
        return self.reply() if self.phase == "in doubt" else []

    def restart(self):
        if self.mistake == "vote-not-stored" and self.phase == "in doubt":
            self.phase = "working"
        return self.timeout()

    def reply(self):
        kind = {"in doubt": "yes", "aborted": "no", "committed": "done"}[self.phase]
        return [Message(kind, self.name, COORDINATOR)]


def facts(message):
    """Returns what a message claims."""
    fact = {
        "prepare": ["participant", message.receiver],
        "yes": ["voted_yes", message.sender],
        "no": ["aborted", message.sender],
        "commit": ["outcome_commit"],
        # An "abort" claims less than a "failure": it is also the answer about a forgotten commit.
        "abort": ["no_record"],
        "done": ["committed", message.sender],
        "success": ["outcome_commit"],
        "failure": ["outcome_abort"],
    }[message.kind]
    return [fact]


def state(node):
    if node.name == COORDINATOR:
        return {
            "begun": node.has_begun,
            "counting": node.is_counting,
            "asked": PARTICIPANTS if node.is_counting or node.has_record else [],
            "has_record": node.has_record,
        }
    return {
        "in_doubt": node.phase == "in doubt",
        "finished": node.phase in ("committed", "aborted"),
    }


def outcome(node):
    """Returns what a participant has done with its writes, even if it tells nobody."""
    is_finished = node.name != COORDINATOR and node.phase in ("committed", "aborted")
    return [[node.phase, node.name]] if is_finished else []


def run(seed, step_count, mistake):
    """Logs one random run, and returns whether it shows harm."""
    rng = random.Random(seed)
    nodes = {COORDINATOR: Coordinator(mistake)}
    nodes.update({name: Participant(name, mistake, rng) for name in PARTICIPANTS})
    names, given = list(nodes), [["coordinator", COORDINATOR]]
    print(json.dumps({"nodes": names, "given": given, "note": f"seed {seed}"}))
    in_flight, said = [], set()

    def finish(node, note, messages, **fields):
        """Sends a step's messages, and logs the step."""
        in_flight.extend(message for message in messages if message.receiver != "client")
        says = [fact for message in messages for fact in facts(message)] + outcome(node)
        said.update(fact[0] for fact in says)
        line = {"node": node.name, "note": note, "state": state(node), "says": says, **fields}
        print(json.dumps(line))

    finish(nodes[COORDINATOR], "client request", nodes[COORDINATOR].begin())
    for _ in range(step_count):
        node, draw = nodes[rng.choice(names)], rng.random()
        if draw < 0.08:
            finish(node, "restart", node.restart(), restart=True)
        elif draw < 0.2 or not in_flight:
            finish(node, "timeout", node.timeout())
        else:
            # Any message may be next. One in 10 is duplicated, and one in 10 is lost.
            message = rng.choice(in_flight)
            if rng.random() >= 0.1:
                in_flight.remove(message)
            if rng.random() < 0.1:
                continue
            node = nodes[message.receiver]
            note = f"{message.kind} from {message.sender}"
            finish(node, note, node.receive(message), hears=facts(message))
    return bool(said & {"committed", "outcome_commit"} and said & {"aborted", "outcome_abort"})


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=1, help="the number of runs, from seed 1 on")
    parser.add_argument("--steps", type=int, default=40, help="the random events in each run")
    parser.add_argument(
        "--mistake", choices=["commit-on-timeout", "vote-not-stored"], help="run with this bug"
    )
    options = parser.parse_args()
    seeds = range(1, options.runs + 1)
    harmed_count = sum(run(seed, options.steps, options.mistake) for seed in seeds)
    print(f"{harmed_count} of {options.runs} runs show harm", file=sys.stderr)


if __name__ == "__main__":
    main()
