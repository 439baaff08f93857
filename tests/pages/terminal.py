"""Runs a page's command as its reader would, and checks what the page says about it."""

import os
import re
import signal
import subprocess
import tempfile
import threading
import time
import urllib.request
from contextlib import ExitStack, suppress

from page import is_excerpt

# The time for a server to answer, or to stop, once it has started. A busy machine needs this much.
PATIENCE_SECONDS = 60


class Failure(Exception):
    """A command does not do what its page says."""


class Process:
    """A line of the shell that has been started. It has a process group, so that all of it ends."""

    def __init__(self, text, folder, variables, has_keyboard=False):
        self.text = text
        self.lines = []
        self.errors = tempfile.TemporaryFile()
        self.child = subprocess.Popen(
            ["bash", "-euo", "pipefail", "-c", text],
            cwd=folder,
            env=variables,
            stdin=subprocess.PIPE if has_keyboard else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=self.errors,
            encoding="utf-8",
            errors="replace",
            start_new_session=True,
        )
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self):
        for line in self.child.stdout:
            self.lines.append(line)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.signal(signal.SIGKILL)
        self.child.wait()
        # The output ends with the last process of the group, which then holds no port any more.
        self.reader.join()
        for file in filter(None, [self.child.stdin, self.child.stdout, self.errors]):
            file.close()

    @property
    def output(self):
        return "".join(self.lines)

    def signal(self, number):
        with suppress(ProcessLookupError):
            os.killpg(self.child.pid, number)

    def failure(self, reason):
        self.errors.seek(0)
        errors = self.errors.read().decode(errors="replace")
        return Failure(f"`{self.text}` {reason}\n{self.output}{errors}")

    def wait(self, seconds):
        """Waits for the end, and returns the exit status."""
        self.reader.join(seconds)
        if not self.reader.is_alive():
            with suppress(subprocess.TimeoutExpired):
                return self.child.wait(seconds)
        raise self.failure(f"has not ended after {seconds} s")

    def require_running(self):
        if self.child.poll() is not None:
            status = self.wait(PATIENCE_SECONDS)
            raise self.failure(f"should still run, but has exited with {status}")

    def wait_for(self, event, condition, seconds):
        """Returns the first true value of `condition`. The process must run until then."""
        deadline = time.monotonic() + seconds
        while not (value := condition()):
            self.require_running()
            if time.monotonic() > deadline:
                raise self.failure(f"has not {event} after {seconds} s")
            time.sleep(0.1)
        return value


class Terminals(ExitStack):
    """The terminals of a reader of one page. A cluster's members run until these are closed."""

    def __init__(self, variables, seconds):
        super().__init__()
        self.variables = variables
        # The time in which a command must end, or begin to serve. It may have to compile first.
        self.seconds = seconds
        # The processes that run in terminals of their own.
        self.running = []

    def run(self, command, folder):
        """Runs a command and checks it. Returns its output, or raises a `Failure`."""
        if command.nodes_to_stop:
            self._stop(command.nodes_to_stop)
        if command.other_members:
            return self._start_members(command, folder)
        if command.keeps_running:
            return self._wait_for_output(command, self._start(command.text, folder))
        deadline = time.monotonic() + PATIENCE_SECONDS
        while command.may_be_repeated and time.monotonic() < deadline:
            with suppress(Failure):
                return self._run_to_its_end(command, folder)
            time.sleep(0.2)
        return self._run_to_its_end(command, folder)

    def _start(self, text, folder):
        process = self.enter_context(Process(text, folder, self.variables, has_keyboard=True))
        self.running.append(process)
        return process

    def _stop(self, nodes):
        """Sends SIGTERM to one node or to all, and requires a clean stop."""
        name = r"n\d+" if nodes == "all nodes" else nodes
        pattern = re.compile(rf" (serve|run) .*\b{name}\.toml")
        chosen = [process for process in self.running if pattern.search(process.text)]
        if not chosen:
            raise Failure(f"the page says to stop {nodes}, but has started no such node")
        for process in chosen:
            self.running.remove(process)
            process.signal(signal.SIGTERM)
            if status := process.wait(PATIENCE_SECONDS):
                raise process.failure(f"exits with {status} when it is stopped")

    def _wait_for_output(self, command, process):
        process.wait_for(
            "printed what its page says",
            lambda: not difference_from_page(command, process.output),
            PATIENCE_SECONDS,
        )
        return process.output

    def _run_to_its_end(self, command, folder):
        text = f"{command.text} --help" if command.is_only_named else command.text
        with Process(text, folder, self.variables) as process:
            if command.serves_a_page:
                self._visit(process)
            elif (status := process.wait(self.seconds)) != command.status:
                raise process.failure(f"exits with {status}, and not with {command.status}")
            if difference := difference_from_page(command, process.output):
                raise process.failure(difference)
            return process.output

    def _visit(self, server):
        """Opens the first address that the server prints, and then presses Ctrl-C."""
        address = server.wait_for(
            "printed an address", lambda: re.search(r"http://[^\s)]+", server.output), self.seconds
        )[0]
        browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with browser.open(address, timeout=PATIENCE_SECONDS) as response:
                response.read()
        except OSError as error:
            raise server.failure(f"does not serve {address}: {error}") from None
        server.require_running()
        server.signal(signal.SIGINT)
        server.wait(PATIENCE_SECONDS)

    def _start_members(self, command, folder):
        """Starts n0 and the others. Except after `run`, waits until `status` reaches them all."""
        config = re.search(r"\S*\bn0\.toml", command.text)
        if not config:
            raise Failure(f"`{command.text}` has no n0.toml, from which to name the others' files")
        members = []
        for name in ["n0", *command.other_members]:
            text = command.text.replace("n0.toml", f"{name}.toml")
            members.append(self._start(text, folder))

        def all_answer():
            status = f"{command.program} status --config {config[0]}"
            with Process(status, folder, self.variables) as process:
                has_succeeded = process.wait(PATIENCE_SECONDS) == 0
            for member in members:
                member.require_running()
            return has_succeeded

        first = members[0]
        # `run` starts a node that is embedded in a program, and has no client port.
        if "run" not in command.text.split():
            first.wait_for("answered `status` with all its members", all_answer, PATIENCE_SECONDS)
        if command.typed_line:
            print(command.typed_line, file=first.child.stdin, flush=True)
        return self._wait_for_output(command, first)


def difference_from_page(command, output):
    """Describes how the output differs from what the page quotes, or returns `None`."""
    if command.printed_line and command.printed_line not in output.splitlines():
        return f"does not print the line `{command.printed_line}`"
    if not is_excerpt(command.quoted, output):
        return f"does not print what its page quotes:\n{command.quoted}It prints:"
    return None
