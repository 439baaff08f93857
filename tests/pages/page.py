"""Finds the commands that a page shows. README.md in this folder has the rules."""

import re
from dataclasses import dataclass

SHELLS = {"sh", "bash", "console"}
OTHER_LANGUAGES = {"go", "json", "python", "rust", "text", "toml"}

# A block of code, with the HTML comment that may stand before it. Or else a span of code, with the
# HTML comment that may follow it.
CODE = re.compile(
    r"""
    (?:^<!--(?P<before>[^\n]*?)-->\n)?
    (?: \n?^[ ]*```(?P<language>[^\n]*)\n(?P<fenced>.*?)^[ ]*```
      | ^\n(?P<indented>(?:\n*[ ]{4}[^\n]*\n)+) )
    | `(?P<span>[^`]+)`(?:<!--(?P<after>.*?)-->)?
    """,
    re.M | re.S | re.X,
)
# A line of the shell. A `#` within quotes or within a word begins no comment.
LINE = re.compile(r"""(?P<text>(?:'[^']*'|"[^"]*"|(?<=\S)\#|[^#])*)(?:\#(?P<comment>.*))?""", re.S)


class BadPage(Exception):
    """The page has something that may be a command, and that cannot be read as one."""


@dataclass
class Command:
    """A command, and what its page says about it."""

    line: int
    text: str
    comment: str = ""
    # An excerpt of the output, in which `...` stands for any text.
    quoted: str = ""
    # True if the command is indented and follows a `$`.
    has_indented_prompt: bool = False

    def _said(self, phrase):
        found = re.search(phrase, self.comment)
        return found and found[found.re.groups]

    @property
    def program(self):
        """The first word that does not set a variable."""
        return next((word for word in self.text.split() if "=" not in word), "")

    @property
    def status(self):
        return int(self._said(r"\bexits with (\d+)") or 0)

    @property
    def printed_line(self):
        return self._said(r"\bprints `([^`]+)`")

    @property
    def typed_line(self):
        return self._said(r"\btype `([^`]+)`")

    @property
    def serves_a_page(self):
        return bool(self._said(r"\buntil Ctrl-C"))

    @property
    def other_members(self):
        return re.findall(r"n\d+", self._said(r"\band (n\d+(?:, n\d+)*)") or "")

    @property
    def keeps_running(self):
        return bool(self._said(r"\bkeeps running\b"))

    @property
    def nodes_to_stop(self):
        """The name of one node, or `all nodes`."""
        return self._said(r"\bstop (n\d+|all nodes) first\b")

    @property
    def may_be_repeated(self):
        return bool(self._said(r"\bafter a moment\b"))

    @property
    def is_only_named(self):
        return bool(self._said(r"\bonly named\b"))

    @property
    def is_marked_slow(self):
        return bool(self._said(r"\bslow\b"))

    @property
    def exemption(self):
        return self._said(r"\bnot run: (\w.*)")


@dataclass
class Dependency:
    """A new line for quorate in the manifest of the examples, after which the reader builds."""

    line: int
    text: str


def commands_of_block(code, first_line, comment, is_indented):
    """In a block with a prompt, the lines without one are output. Otherwise all are commands."""
    has_prompt = code.lstrip().startswith("$ ")
    commands = []
    for number, line in enumerate(code.splitlines(), first_line):
        line = line.strip()
        if commands and commands[-1].text.endswith("\\"):
            commands[-1].text = commands[-1].text[:-1] + line
        elif has_prompt and commands and not line.startswith("$ "):
            commands[-1].quoted += line + "\n"
        elif line and not line.startswith("#"):
            commands.append(Command(number, line.removeprefix("$ ")))
    for command in commands:
        parts = LINE.fullmatch(command.text)
        command.text = parts["text"].strip()
        command.comment = f"{parts['comment'] or ''}\n{comment}"
        command.has_indented_prompt = has_prompt and is_indented
    return commands


def steps_of(page, programs, is_strict=True):
    """The commands and the dependencies of a page, in their order.

    A span of code in a sentence is a command if it has one of `programs`, and arguments.
    With `is_strict`, a block in an unknown language is an error, since it may hold commands.
    """
    steps = []
    for code in CODE.finditer(page):
        kind = next(name for name in ["span", "fenced", "indented"] if code[name] is not None)
        text = code[kind]
        line = page.count("\n", 0, code.start(kind)) + 1
        language = (code["language"] or "").split(",")[0]
        if kind == "span":
            command = Command(line, " ".join(text.split()), code["after"] or "")
            if command.program in programs and command.text != command.program:
                steps.append(command)
        elif kind == "indented" or language in SHELLS or text.lstrip().startswith("$ "):
            steps += commands_of_block(text, line, code["before"] or "", kind == "indented")
        elif language == "toml" and text.startswith("quorate = "):
            steps.append(Dependency(line, text.strip()))
        elif is_strict and language not in OTHER_LANGUAGES:
            known = ", ".join(sorted(SHELLS | OTHER_LANGUAGES))
            raise BadPage(f"line {line - 1}: give the block one of the languages {known}")
    return steps


def is_excerpt(quoted, printed):
    """True if `printed` has the parts of `quoted` in their order. White space may differ."""
    rest = " ".join(printed.split())
    for part in quoted.split("..."):
        words = " ".join(part.split())
        if words not in rest:
            return False
        rest = rest[rest.index(words) + len(words) :]
    return True
