"""Tests the runner on small pages. Each wrong page has a correct twin."""

import contextlib
import io
import signal
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import run
from page import BadPage, is_excerpt, steps_of

# A shell starts a background job with SIGINT ignored, and the servers of these tests would inherit
# that. They inherit no handler, so with one they can be stopped by Ctrl-C again.
signal.signal(signal.SIGINT, signal.default_int_handler)

SERVER = f"{sys.executable} -u -m http.server --bind 127.0.0.1 0"
# A member is up while its file exists, and repeats what is typed.
MEMBER = """#!/bin/sh
case $1 in
status) test -f n0.toml.up && test -f n1.toml.up ;;
serve) touch "$2.up" && cat ;;
run) trap 'rm "$2.up"; exit "$3"' TERM && touch "$2.up" && echo up && cat ;;
*) exit 2 ;;
esac
"""


def texts(page):
    return [step.text for step in steps_of(page, {"cargo"})]


def failures(page, runs_slow=False):
    with tempfile.TemporaryDirectory() as name, contextlib.redirect_stdout(io.StringIO()):
        folder = Path(name)
        (folder / "member").write_text(MEMBER)
        (folder / "member").chmod(0o755)
        reader = run.Reader(run.Place(folder, [folder]), runs_slow)
        reader.follow(run.Page("page.md", steps_of(page, {"false", "ls", "member"})))
        return reader.failures


def block(*lines):
    return "\n".join(["```sh", *lines, "```\n"])


class Finding(unittest.TestCase):
    def test_commands_are_found_in_every_form(self):
        self.assertEqual(texts(block("a 1  # why", "# b", "c \\", "  '#' d#")), ["a 1", "c '#' d#"])
        self.assertEqual(texts("Do:\n\n    a\n\n    b\n\nDone.\n"), ["a", "b"])
        self.assertEqual(texts("Do:\n\n    $ a\n    out\n\n    more\n    $ b\n"), ["a", "b"])
        self.assertEqual(texts("- Do:\n  ```console\n  $ a\n  out\n  ```\n"), ["a"])
        self.assertEqual(texts("Do `cargo\nb`, or `X=1 cargo c`."), ["cargo b", "X=1 cargo c"])

    def test_other_code_is_no_command(self):
        self.assertEqual(texts("`cargo` has `let x = 1`.\n\n```rust\n\n    f();\n```\n"), [])

    def test_a_block_without_a_language_is_refused(self):
        self.assertRaises(BadPage, texts, "```\ncargo tour\n```\n")

    def test_an_excerpt_keeps_the_words_and_their_order(self):
        printed = "one two\n  three\nfour"
        self.assertTrue(is_excerpt("two three", printed))
        self.assertTrue(is_excerpt("one\n...\nfour", printed))
        self.assertFalse(is_excerpt("one three", printed))
        self.assertFalse(is_excerpt("four ... one", printed))


class Running(unittest.TestCase):
    def check(self, right, wrong, reason):
        self.assertEqual(failures(right), [])
        [failure] = failures(wrong)
        self.assertIn(reason, failure)

    def test_the_status_counts(self):
        self.check(block("false # exits with 1"), block("false | cat"), "exits with 1")
        self.check(block("true"), block("true # exits with 1"), "exits with 0")
        self.check("Run `ls .`.", "\nRun `ls missing`.", "page.md:2: `ls missing` exits")
        self.check(block("$ echo a", "a"), block("$ echo a; false", "a"), "exits with 1")

    def test_the_output_counts(self):
        self.check(block("$ echo a b c", "a ... c"), block("$ echo a", "b"), "quotes")
        self.check(block("echo OK # prints `OK`"), block("echo NOT OK # prints `OK`"), "the line")

    def test_a_named_command_must_exist(self):
        named = "<!-- only named -->"
        self.check(f"`ls missing`{named}", f"`member missing`{named}", "--help` exits with 2")

    def test_a_server_must_serve(self):
        right = block(f"{SERVER} # until Ctrl-C")
        self.check(right, block("true # until Ctrl-C"), "should still run")
        [failure] = failures(block("echo http://127.0.0.1:1; sleep 60 # until Ctrl-C"))
        self.assertIn("does not serve", failure)

    def test_a_command_must_end(self):
        with mock.patch.object(run, "SECONDS", 0.2):
            [failure] = failures(block("sleep 60"))
        self.assertIn("has not ended", failure)

    def test_members_run_until_the_page_ends_and_it_ends_without_them(self):
        right = block("member serve n0.toml # and n1; type `a`, and it prints `a`", "ls n1.toml.up")
        self.check(right, block("member fail n0.toml # and n1", "false"), "should still run")

    def test_a_command_that_keeps_running_must_print_and_must_stop_cleanly(self):
        def page(status):
            start = f"member run n0.toml {status} # keeps running; prints `up`"
            return block(start, "ls n0.toml.up", "test ! -f n0.toml.up # stop n0 first")

        self.check(page(0), page(1), "exits with 1 when it is stopped")
        [failure] = failures(block("true # keeps running; prints `up`"))
        self.assertIn("should still run", failure)
        [failure] = failures(block("true # stop all nodes first"))
        self.assertIn("no such node", failure)

    def test_a_command_is_repeated_only_if_its_page_says_so(self):
        second_time = "test -f tried || { touch tried; false; }"
        self.check(block(f"{second_time} # after a moment"), block(second_time), "exits with 1")

    def test_only_slow_and_exempt_commands_are_left_out(self):
        slow = "<!-- slow -->\n\n    false\n\nAnd:\n\n    true\n"
        self.assertEqual(failures(slow), [])
        self.assertEqual(len(failures(slow, runs_slow=True)), 1)
        self.check(block("false # not run: a reason"), block("false # not run:"), "exits with 1")
