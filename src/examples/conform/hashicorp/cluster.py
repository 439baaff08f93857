#!/usr/bin/env python3
"""Runs three processes of main.go on this machine, and kills, pauses and partitions them.

    python3 cluster.py ./node logs --seconds 60
    conform raft logs/n1.log logs/n2.log logs/n3.log

What the library itself prints is in logs/n1.stderr and so on.
"""

import argparse
import pathlib
import random
import signal
import socket
import subprocess
import time

NAMES = ["n1", "n2", "n3"]


def free_ports():
    # Linux gives higher ports to outgoing connections, which could take that of a killed node.
    for port in random.sample(range(10_000, 32_000), 100):
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) != 0:
                yield port


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("program", help="the program that build.sh has built")
    parser.add_argument("folder", type=pathlib.Path, help="a new folder for the logs and the disks")
    parser.add_argument("--seconds", type=float, default=60, help="the length of the run")
    options = parser.parse_args()
    options.folder.mkdir(parents=True)
    members = [f"{name}=127.0.0.1:{port}" for name, port in zip(NAMES, free_ports())]

    def start(name):
        with open(options.folder / f"{name}.stderr", "a") as stderr:
            command = [options.program, options.folder, name, *members]
            return subprocess.Popen(command, stderr=stderr)

    processes = {name: start(name) for name in NAMES}
    end = time.monotonic() + options.seconds
    try:
        while time.monotonic() < end:
            time.sleep(random.uniform(0.1, 0.7))
            name, duration = random.choice(NAMES), random.uniform(0.2, 1.2)
            fault = random.choice(["kill", "pause", "partition", "partition"])
            if (status := processes[name].poll()) is not None:
                print(f"{name} has ended with status {status}: see {options.folder}/{name}.stderr")
                processes[name] = start(name)
            elif fault == "kill":
                processes[name].kill()
                processes[name].wait()
                time.sleep(duration / 3)
                processes[name] = start(name)
            elif fault == "pause":
                processes[name].send_signal(signal.SIGSTOP)
                time.sleep(duration)
                processes[name].send_signal(signal.SIGCONT)
            else:
                marker = options.folder / f"{name}.partitioned"
                marker.touch()
                time.sleep(duration)
                marker.unlink()
    finally:
        for process in processes.values():
            process.kill()
            process.wait()


if __name__ == "__main__":
    main()
