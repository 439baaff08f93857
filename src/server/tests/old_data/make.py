#!/usr/bin/env python3
"""Writes sample clusters with an earlier server: make.py PROGRAM ARCHIVE [SAMPLE...]."""

import json
import random
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

PATIENCE_SECONDS = 60
# Stands for the first node that gives the reply, in a protocol where only the leader serves.
ANY = None


@dataclass(frozen=True)
class Step:
    """A command for a node's client port, and a part of its reply."""

    node: int | None
    command: str
    reply: str = ""


class Cluster:
    """The processes of one sample."""

    def __init__(self, program: Path, directory: Path) -> None:
        self.program = program
        self.directory = directory
        self.host = f"127.{random.randrange(1, 256)}.{random.randrange(256)}.1"
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.addresses: list[str] = []

    def new_address(self) -> list[str]:
        """Returns the flags that give the next node its address."""
        address = f"{self.host}:{21000 + len(self.addresses)}"
        self.addresses.append(address)
        return ["--host", address, "--clients", address]

    def spawn(self, *words: str) -> subprocess.Popen[bytes]:
        command = [str(self.program), *words]
        return subprocess.Popen(command, cwd=self.directory, stdout=subprocess.DEVNULL)

    def serve(self, node: int) -> None:
        self.nodes[node] = self.spawn("serve", "--config", f"n{node}.toml", "--log", "error")

    def stop(self, how: signal.Signals) -> None:
        for process in self.nodes.values():
            process.send_signal(how)
        for process in self.nodes.values():
            process.wait()

    def request(self, node: int, command: str) -> str:
        """Returns the reply. That of a failure begins with a minus sign."""
        host, port = self.addresses[node].split(":")
        words = [word.encode() for word in command.split(" ")]
        parts = [b"$%d\r\n%s\r\n" % (len(word), word) for word in words]
        try:
            connection = socket.create_connection((host, int(port)), PATIENCE_SECONDS)
        except ConnectionRefusedError:
            return "-TRYAGAIN the node has not started"
        with connection, connection.makefile("rb") as replies:
            connection.sendall(b"*%d\r\n%s" % (len(parts), b"".join(parts)))
            line = replies.readline().decode().strip()
            if line == "$-1":
                return "nil"
            if line.startswith("$"):
                return replies.read(int(line[1:])).decode()
            return line.lstrip("+:")

    def write(self, step: Step) -> None:
        """Repeats a command only while it has had no effect."""
        reply = self.repeat(step, lambda reply: not reply.startswith(("-TRYAGAIN", "-FAILED")))
        if reply.startswith("-"):
            sys.exit(f"{step.command[:80]}: {reply}")

    def read(self, step: Step) -> None:
        self.repeat(step, lambda reply: step.reply in reply)

    def repeat(self, step: Step, is_final: Callable[[str], bool]) -> str:
        deadline = time.monotonic() + PATIENCE_SECONDS
        reply = ""
        while time.monotonic() < deadline:
            for node in self.nodes if step.node is None else [step.node]:
                reply = self.request(node, step.command)
                if is_final(reply):
                    return reply
            time.sleep(0.1)
        sys.exit(f"{step.command[:80]}: {reply[:200]}")


def wait_for_success(process: subprocess.Popen[bytes]) -> None:
    if process.wait() != 0:
        sys.exit(f"{process.args!r} has failed")


def replace_n1_by_n3(cluster: Cluster) -> None:
    common = ["--timeout", str(PATIENCE_SECONDS), "--config", "n0.toml"]
    adding = cluster.spawn("member", "add", *cluster.new_address(), *common)
    while adding.poll() is None and not (cluster.directory / "n3.toml").exists():
        time.sleep(0.1)
    cluster.serve(3)
    wait_for_success(adding)
    wait_for_success(cluster.spawn("member", "remove", "n1", *common))
    removed = cluster.nodes.pop(1)
    removed.terminate()
    removed.wait()
    shutil.rmtree(cluster.directory / "n1")
    for name in ["n1.toml", "n1.key"]:
        (cluster.directory / name).unlink()


def compact(cluster: Cluster) -> None:
    """Writes until each journal has a snapshot, and few of its incompressible records are left."""
    while not all(any(cluster.directory.glob(f"n{node}/snapshot.*")) for node in cluster.nodes):
        cluster.write(Step(0, f"SET filler {'x' * 300}"))
    cluster.write(Step(0, "DEL filler"))


def kill_n0(cluster: Cluster) -> None:
    cluster.nodes[0].kill()


@dataclass(frozen=True)
class Sample:
    """The flags of `init`, the number of nodes, the commands that write, and those that read."""

    flags: str
    count: int
    writes: Sequence[Step]
    reads: Sequence[Step]
    after_writes: Callable[[Cluster], None] | None = None


Steps = tuple[list[Step], list[Step]]


def keys(put: str, get: str, nodes: Sequence[int | None], delete: str = "", nil: str = "") -> Steps:
    """Writes twelve keys, overwrites one, perhaps deletes one, and reads all at each node."""
    values = {f"k{number}": f"välue-{number:02}" for number in range(12)}
    writes = [Step(nodes[0], f"{put} k0 stale")]
    writes += [Step(nodes[0], f"{put} {key} {value}") for key, value in values.items()]
    if delete:
        writes.append(Step(nodes[0], delete.format("k1")))
        values["k1"] = nil
    reads = [Step(node, f"{get} {key}", value) for node in nodes for key, value in values.items()]
    return writes, reads


def redis(*nodes: int) -> Steps:
    return keys("SET", "GET", nodes, "DEL {}", "nil")


def counted(steps: Steps) -> Steps:
    writes, reads = steps
    return writes + [Step(0, "INCR n")] * 11, [*reads, Step(0, "GET n", "11")]


def joined(steps: Steps) -> Steps:
    writes, reads = steps
    return [*writes, Step(0, "CALL Join n2")], [Step(2, "STATUS", '["ring",[0,1,2]]'), *reads]


def calls(*nodes: int | None, nil: str = "null") -> Steps:
    return keys("CALL Put", "CALL Get", nodes, "CALL Delete {}", nil)


TRANSACTION = (
    [Step(0, 'CALL Begin {"0":{"k":"red"},"1":{"k":"blue"}}')],
    [Step(0, "CALL Get k", "red"), Step(1, "CALL Get k", "blue")],
)
ITEMS = [f"item-{number:02}" for number in range(12)]

# Every second sample is killed, and the others are stopped cleanly.
SAMPLES = {
    "raft": Sample("raft", 3, *counted(redis(0, 1, 2))),
    "raft-killed": Sample("raft", 3, *counted(redis(0, 1, 2))),
    "raft-members": Sample("raft", 3, *redis(0, 2, 3), replace_n1_by_n3),
    "raft-members-snapshot": Sample(
        "raft --set snapshot_entries=2", 3, *redis(0, 2, 3), replace_n1_by_n3
    ),
    "raft-snapshot": Sample("raft --set snapshot_entries=5", 3, *redis(0, 1, 2), compact),
    "pbft": Sample("pbft", 4, *counted(redis(0)), compact),
    # In commit 42eea52e this protocol kept its data only in memory.
    "vsr": Sample("vsr", 3, [Step(0, "CALL Put k blue")], []),
    "quorum_register": Sample("quorum_register", 3, *redis(0, 1, 2)),
    "database": Sample("database", 3, *redis(0, 1, 2)),
    "database-agreed": Sample("database --set writes=agreed", 3, *redis(1)),
    "database-joined": Sample("database --set spares=1", 3, *joined(redis(0, 2))),
    "gossip": Sample("gossip", 2, *redis(0, 1)),
    "causal": Sample("causal", 2, *keys("CALL Put", "CALL Get", [0, 1])),
    "merkle_sync": Sample("merkle_sync", 2, *calls(0, 1)),
    "two_phase_commit": Sample("two_phase_commit", 2, *TRANSACTION),
    "paxos_commit": Sample("paxos_commit", 3, *TRANSACTION),
    "failure_detector": Sample("failure_detector", 2, [], [Step(0, "CALL Suspects", "[]")]),
    "swim": Sample("swim", 2, [], [Step(0, "CALL Members", '"1":{')]),
    "split_brain": Sample(
        "split_brain",
        3,
        [Step(0, "CALL Retire 2")],
        [Step(0, "CALL MayServe", "Serve"), Step(2, "CALL MayServe", "stepped aside")],
    ),
    "lease": Sample(
        "lease",
        3,
        [Step(0, "CALL Acquire"), Step(0, "CALL Write blue")],
        [Step(2, "STATUS", "blue")],
    ),
    "membership": Sample(
        "membership", 3, [Step(0, "CALL Write blue")], [Step(2, "STATUS", "blue")]
    ),
    "cache": Sample("cache", 3, *keys("CALL Put", "CALL GetCurrent", [1, 2])),
    "batch": Sample(
        "batch",
        2,
        [Step(1, f"CALL Append {item}") for item in ITEMS],
        [Step(0, "CALL Read 0 20", item) for item in ITEMS],
    ),
    "retries": Sample(
        "retries", 2, [Step(1, "CALL Add 4111")] * 3, [Step(1, "CALL Add 0", "12333")]
    ),
    "backoff": Sample("backoff", 2, [Step(1, "CALL Send")], [Step(1, "CALL Send", "null")]),
    "paxos_paper": Sample(
        "paxos_paper", 3, [Step(0, "CALL Propose a")], [Step(1, "CALL Propose b", 'FAILED "a"')]
    ),
    "raft_paper": Sample(
        "raft_paper",
        3,
        [Step(ANY, "CALL Set x 4111"), Step(ANY, "CALL Set y 5222")],
        [Step(ANY, "CALL Get x", "4111"), Step(ANY, "CALL Get y", "5222")],
    ),
    "pbft_paper": Sample(
        "pbft_paper", 4, [Step(0, "CALL Add 4111")] * 2, [Step(1, "CALL Read", "8222")]
    ),
    "cap_store": Sample("cap_store", 3, *calls(0, 1, 2)),
    "cap_available": Sample("cap_available", 2, *calls(0, 1)),
    "epidemics_paper": Sample(
        "epidemics_paper",
        2,
        *keys("CALL Update", "CALL Read", [0, 1], "CALL Update {} null", "null"),
    ),
    "strong_store": Sample("strong_store", 3, *calls(ANY)),
    "vsr-stopped": Sample("vsr", 3, *calls(0, 1, 2)),
    "vsr-all-killed": Sample("vsr", 3, [Step(0, "CALL Put k blue")], []),
    "vsr-one-killed": Sample("vsr", 3, *calls(1, 2), kill_n0),
}


def make(sample: Sample, cluster: Cluster, how: signal.Signals) -> None:
    addresses = [word for _ in range(sample.count) for word in cluster.new_address()]
    wait_for_success(cluster.spawn("init", ".", "--protocol", *sample.flags.split(), *addresses))
    try:
        for node in range(sample.count):
            cluster.serve(node)
        for step in sample.writes:
            cluster.write(step)
        if sample.after_writes:
            sample.after_writes(cluster)
        for step in sample.reads:
            cluster.read(step)
    finally:
        cluster.stop(how)
    manifest = {
        "nodes": list(cluster.nodes),
        "addresses": cluster.addresses,
        "stopped_by": how.name,
        "reads": [asdict(step) for step in sample.reads],
    }
    (cluster.directory / "sample.json").write_text(json.dumps(manifest, indent=1))


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    program, archive = (Path(word).resolve() for word in sys.argv[1:3])
    names = sys.argv[3:] or list(SAMPLES)
    with tempfile.TemporaryDirectory() as temporary:
        for name in names:
            print(name, flush=True)
            directory = Path(temporary, name)
            directory.mkdir()
            how = signal.SIGKILL if list(SAMPLES).index(name) % 2 else signal.SIGTERM
            make(SAMPLES[name], Cluster(program, directory), how)
        with tarfile.open(archive, "w:xz") as tar:
            for name in names:
                tar.add(Path(temporary, name), name)


if __name__ == "__main__":
    main()
