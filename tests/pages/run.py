#!/usr/bin/env python3
"""Runs the commands that the README, the tutorial and the manual show. See README.md here."""

import argparse
import fcntl
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
from dataclasses import dataclass, replace
from pathlib import Path

sys.dont_write_bytecode = True

from page import BadPage, Command, Dependency, steps_of
from terminal import Failure, Terminals, difference_from_page

ROOT = Path(__file__).resolve().parents[2]
BOOK = ROOT / "src/book"
EXAMPLES = ROOT / "src/examples"
DEPENDENCY = re.compile(r"^quorate = \{ workspace.*", re.M)
COMPILES = re.compile(r"\bcargo (build|install|test)\b")
# Several pages show these, and nothing on any page changes what they print. So they run once.
REPEATED = ["cargo tour", "cargo model gallery --out target/gallery", "bracha check bracha"]
# The time in which a command must end. A slow one may compile all of quorate.
SECONDS, SLOW_SECONDS = 1200, 3600


def read(path):
    return path.read_text(encoding="utf-8")


def example_programs():
    return [file.stem for file in (EXAMPLES / "src/bin").glob("*.rs")]


def without_cargo(command):
    """The command, with `cargo run --bin NAME --` shortened to the program's name."""
    text = re.sub(r"\bcargo run (?:-q )?--bin (\S+)(?: --(?!\S))?", r"\1", command.text)
    return replace(command, text=text)


@dataclass
class Page:
    name: str
    steps: list

    @property
    def commands(self):
        return [step for step in self.steps if isinstance(step, Command)]

    @property
    def place(self):
        """A page that runs an example is followed in a copy of the examples."""
        programs = {Path(without_cargo(command).program).name for command in self.commands}
        return "examples" if programs & set(example_programs()) else "checkout"


def all_pages():
    """The pages that have commands, in the order in which a reader meets them."""
    summary = read(BOOK / "SUMMARY.md")
    book = sorted(BOOK.rglob("*.md"), key=lambda it: summary.find(f"({it.relative_to(BOOK)})"))
    paths = [ROOT / "README.md", *book]
    # In a sentence, only the name of a program tells a command from other code.
    programs = set(example_programs())
    for path in paths:
        blocks = Page(path.name, steps_of(read(path), set(), is_strict=False))
        programs |= {command.program for command in blocks.commands}
    for path in paths:
        name = str(path.relative_to(ROOT))
        is_whole = path == ROOT / "README.md" or path.parent.name in ["tutorial", "operations"]
        try:
            page = Page(name, steps_of(read(path), programs, is_strict=is_whole))
        except BadPage as error:
            sys.exit(f"{name}: {error}")
        if not is_whole:
            page.steps = [command for command in page.commands if command.has_indented_prompt]
        if page.commands:
            yield page


def stage_that_runs(command):
    """The stage that has this very command as a line, with at most an option for the harness."""
    line = re.compile(rf"^{re.escape(command.text)}( --skip .*)?$", re.M)
    stages = sorted((ROOT / ".ci/stages").iterdir())
    scripts = {stage.name: read(stage).replace(" --no-fail-fast", "") for stage in stages}
    return next((name for name, script in scripts.items() if line.search(script)), None)


def is_slow(page, command):
    # The copy of the examples has been built, so to compile there takes only seconds.
    compiles_quorate = page.place == "checkout" and COMPILES.search(command.text)
    return command.is_marked_slow or bool(compiles_quorate)


def reason_to_skip(page, command, runs_slow):
    if command.exemption:
        return f"NOT RUN: {command.exemption.strip()}"
    if is_slow(page, command) and page.place == "checkout" and (stage := stage_that_runs(command)):
        return f"left to the stage `{stage}`"
    if is_slow(page, command) and not runs_slow:
        return "slow"
    return None


def link(program, folder):
    if not program.is_file():
        sys.exit(f"{program} does not exist. Run this script through its stage, which builds it.")
    folder.mkdir(parents=True, exist_ok=True)
    (folder / program.name).unlink(missing_ok=True)
    (folder / program.name).symlink_to(program)


class Place:
    """The folder and the variables with which a reader follows the pages, one after the other."""

    def __init__(self, folder, programs):
        self.folder = folder
        self.variables = dict(os.environ)
        self.variables["PATH"] = os.pathsep.join([*map(str, programs), os.environ["PATH"]])

    def first_steps(self):
        """The steps with which every page begins."""
        return []

    def depend(self, line, terminals):
        raise Failure("the page changes the manifest of the examples, but runs none of them")

    def run(self, command, terminals):
        return terminals.run(command, self.folder)


class Checkout(Place):
    """A clone of the repository. Outside `target`, the commands leave nothing behind in it."""

    def __init__(self, scratch, quorate):
        super().__init__(scratch / "clone", [scratch / "installed/bin", scratch / "built"])
        self.folder.mkdir()
        for entry in ROOT.iterdir():
            (self.folder / entry.name).symlink_to(entry)
        # These stand in for the programs that the slow `cargo install` makes.
        link(quorate, scratch / "built")
        link(quorate.with_name("conform"), scratch / "built")
        self.variables["CARGO_INSTALL_ROOT"] = str(scratch / "installed")
        # `cargo exercise 1 --reset` must not discard the work of whoever runs the gate.
        self.variables["QUORATE_EXERCISES"] = str(scratch / "exercises")

    def run(self, command, terminals):
        # Under another path, cargo would compile the workspace again.
        return terminals.run(command, ROOT if command.program == "cargo" else self.folder)


class Examples(Place):
    """A copy of the examples. Each page begins with the features of their own manifest."""

    def __init__(self, folder):
        self.programs = folder / "target/debug"
        super().__init__(folder, [self.programs])
        self.variables.pop("CARGO_TARGET_DIR", None)

    def first_steps(self):
        return [Dependency(0, DEPENDENCY.search(read(EXAMPLES / "Cargo.toml"))[0])]

    def depend(self, line, terminals):
        manifest = self.folder / "Cargo.toml"
        manifest.write_text(DEPENDENCY.sub(lambda _: line, read(manifest)), encoding="utf-8")
        # A program that was built with other features must not be left.
        for name in example_programs():
            (self.programs / name).unlink(missing_ok=True)

    def run(self, command, terminals):
        # To build all programs for each set of features would take minutes.
        name = command.program
        if name in example_programs() and not (self.programs / name).exists():
            super().run(Command(0, f"cargo build --bin {name}"), terminals)
        return super().run(command, terminals)


def cpu_seconds():
    times = os.times()
    return times.children_user + times.children_system


class Reader:
    """Follows pages in one place, and collects what fails."""

    def __init__(self, place, runs_slow):
        self.place = place
        self.runs_slow = runs_slow
        self.failures = []
        # The output of each command line that has passed.
        self.outputs = {}

    def follow(self, page):
        seconds = SLOW_SECONDS if self.runs_slow else SECONDS
        with Terminals(self.place.variables, seconds) as terminals:
            for step in self.place.first_steps() + page.steps:
                started = cpu_seconds()
                try:
                    result = self._take(page, step, terminals)
                except Failure as failure:
                    self.failures.append(f"{page.name}:{step.line}: {failure}")
                    result = "FAILED"
                print(f"{step.line:>5} {cpu_seconds() - started:5.1f} s  {step.text}: {result}")
                if result == "FAILED" and isinstance(step, Command) and step.other_members:
                    # Their ports may belong to somebody's own Redis, which the page would write to.
                    print("The rest of the page needs these members, and is not run.")
                    return

    def _take(self, page, step, terminals):
        if isinstance(step, Dependency):
            self.place.depend(step.text, terminals)
            return "passed"
        if reason := reason_to_skip(page, step, self.runs_slow):
            return reason
        if step.text in REPEATED and step.text in self.outputs and step.status == 0:
            if not difference_from_page(step, self.outputs[step.text]):
                return "passed above"
        self.outputs[step.text] = self.place.run(step, terminals)
        return "passed"


def take_a_network_of_its_own():
    """Starts this script again in a network namespace, if the system allows one.

    The pages use fixed ports, such as that of Redis, which may be taken on this machine.
    """
    if os.environ.pop("PAGES_HAVE_NAMESPACE", None):
        # This is `ip link set lo up`, which needs no program.
        set_flags, is_up = 0x8914, 1
        with socket.socket() as any_socket:
            fcntl.ioctl(any_socket, set_flags, struct.pack("16sH22x", b"lo", is_up))
    elif shutil.which("unshare"):
        for unshare in [["unshare", "--net"], ["unshare", "--net", "--map-root-user"]]:
            if subprocess.run([*unshare, "true"], stderr=subprocess.DEVNULL).returncode == 0:
                variables = dict(os.environ, PAGES_HAVE_NAMESPACE="1")
                os.execvpe("unshare", [*unshare, sys.executable, *sys.argv], variables)


def parse_arguments():
    def path(text):
        return Path(text).resolve()

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--page", default="", help="only the pages whose path has this text")
    modes = parser.add_subparsers(dest="mode", required=True)
    modes.add_parser("list", help="lists all commands, and where each is run")
    checkout = modes.add_parser("checkout", help="runs the pages that need only a clone")
    checkout.add_argument("quorate", type=path, help="the program `quorate`, beside `conform`")
    copy = modes.add_parser("copy", help="runs the pages that need a copy of the examples")
    copy.add_argument("folder", type=path, help="a copy of the examples that cargo can build")
    for mode in [checkout, copy]:
        mode.add_argument("--slow", action="store_true", help="runs the slow commands too")
    return parser.parse_args()


def print_list(pages):
    stages = {"checkout": ("pages", "slow-pages"), "examples": ("examples", "example-tests")}
    for page in pages:
        print(page.name)
        usual, rare = stages[page.place]
        for command in page.commands:
            stage = rare if is_slow(page, command) else usual
            where = reason_to_skip(page, command, runs_slow=True) or stage
            print(f"{command.line:>5}  {command.text}: {where}")


def main():
    arguments = parse_arguments()
    pages = [page for page in all_pages() if arguments.page in page.name]
    if arguments.mode == "list":
        return print_list(pages)
    wanted = "checkout" if arguments.mode == "checkout" else "examples"
    pages = [page for page in pages if page.place == wanted]
    if not pages:
        sys.exit("No such page has a command. `list` shows the pages.")
    # `cargo install` and a first build need the real network.
    if arguments.mode == "checkout" and not arguments.slow:
        take_a_network_of_its_own()
    # An exit by an exception also ends the commands that are running.
    for number in [signal.SIGHUP, signal.SIGINT, signal.SIGTERM]:
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    sys.stdout.reconfigure(line_buffering=True)
    with tempfile.TemporaryDirectory() as scratch:
        if arguments.mode == "checkout":
            place = Checkout(Path(scratch), arguments.quorate)
        else:
            place = Examples(arguments.folder)
        reader = Reader(place, arguments.slow)
        for page in pages:
            print(page.name)
            reader.follow(page)
    if reader.failures:
        sys.exit("\n".join(["", *reader.failures, f"commands that failed: {len(reader.failures)}"]))


if __name__ == "__main__":
    main()
