"""An mdBook preprocessor that ties the book to the repository around it.

Pages use ordinary relative links and literal code, so that they can be read without mdBook.
The build fails if a link has no target, or if a block of Rust is not an excerpt of a source file
that its page links to. Pages that run as doctests may have any Rust. Links that leave the book are
redirected to BOOK_SOURCE_URL, or else to this checkout.

A paragraph that is only a link such as `[The idea](file.rs "header: Opening, An example")` is
replaced by those parts of the file's `//!` header. Without mdBook it remains a working link.
"""

import json
import os
import re
import sys
from pathlib import Path

BOOK = Path(__file__).resolve().parent
ROOT = BOOK.parent.parent
CODE_BLOCK = re.compile(r"^```([^\n]*)\n(.*?)^```", re.M | re.S)
# The first alternative consumes code, in which brackets are not links.
LINK = re.compile(r"(`+).*?\1|\]\((?!\w+:)(?P<path>[^)#\s]*)(?P<anchor>#[^)\s]*)?\)", re.S)
INCLUSION = re.compile(r'^\[[^]]*\]\((?P<path>\S+) "header: (?P<parts>[^"]*)"\)$', re.M)
# A paragraph or an item of a header that begins with a label, such as `**Assumes.**`.
LABELLED = re.compile(r"^(?:- )?(\*\*(?P<name>[^*]+)\.\*\*.*(?:\n(?!- ).+)*)", re.M)
# To rustdoc, a block of code is Rust unless it names another language.
DOCTEST = re.compile(r"```(rust|no_run|ignore|should_panic|compile_fail|,)*")
# A link of rustdoc, to an item or to a page. Again the first alternative consumes code.
DOC_LINK = re.compile(r"(`+).*?\1|\[(?P<text>[^][]+)\](?P<target>\([^)\s]*\))?", re.S)


def read(path):
    return path.read_text(encoding="utf-8")


def anchors(page):
    headings = re.findall(r"^#+ (.*)", CODE_BLOCK.sub("", read(page)), re.M)
    return {"#" + re.sub(r"[^\w -]", "", text.lower()).replace(" ", "-") for text in headings}


def target_of(page, link):
    return (page.parent / link["path"]).resolve() if link["path"] else page


def without_spaces(code):
    return "".join(code.split())


def parts_of_header(source):
    """The sections and the labelled paragraphs of a file's header, by their names.

    `Opening` is the text between the title and the first of those.
    """
    sections = {"Opening": ""}
    name = "Opening"
    fence = None
    lines = re.findall(r"^//! ?(.*)", read(source), re.M)
    for line in lines[1:] if lines and lines[0].startswith("# ") else lines:
        if line.startswith("```"):
            language = "rust" if DOCTEST.fullmatch(line) else line[3:]
            fence = language if fence is None else None
            line = "```" + (fence or "")
        elif fence is not None:
            if fence == "rust" and re.match(r"\s*#( |$)", line):
                continue  # A hidden line of a doctest.
        elif line.startswith("# "):
            name = line[2:]
            sections[name] = ""
            continue
        elif re.match(r"#+ ", line):
            line = "#" + line  # The part stands in a section of the page.
        sections[name] += line + "\n"
    labelled = {it["name"]: it[1] for it in LABELLED.finditer(sections["Opening"])}
    sections["Opening"] = LABELLED.split(sections["Opening"])[0]
    return {name: text.strip() for name, text in (sections | labelled).items() if text.strip()}


def without_doc_link(link):
    is_kept = link["text"] is None or re.match(r"\(https?:", link["target"] or "")
    return link[0] if is_kept else link["text"]


def included(page, inclusion):
    """The text that replaces an inclusion. Exits if the file lacks a part."""
    source = target_of(page, inclusion)
    if not source.is_file():
        sys.exit(f"{page}: {inclusion['path']} does not exist")
    parts = parts_of_header(source)
    names = inclusion["parts"].split(", ")
    for name in names:
        if name not in parts:
            sys.exit(f"{page}: the header of {source.name} has no {name!r}, only {list(parts)}")
    text = DOC_LINK.sub(without_doc_link, "\n\n".join(parts[name] for name in names))
    origin = f"From the header of [{source.relative_to(ROOT)}]({inclusion['path']})."
    return f"{text}\n\n<small>{origin}</small>"


def is_doctested(page):
    for folder in ["src", "models", "tests"]:
        for source in (ROOT / folder).rglob("*.rs"):
            included = re.findall(r'doc = include_str!\("([^"]*)"\)', read(source))
            if any((source.parent / path).resolve() == page for path in included):
                return True
    return False


def problems(page):
    text = read(page)
    inclusions = [target_of(page, inclusion) for inclusion in INCLUSION.finditer(text)]
    sources = [without_spaces(read(source)) for source in inclusions]
    for link in LINK.finditer(text):
        if link["path"] is None:
            continue
        target = target_of(page, link)
        if not target.exists():
            yield f"{link['path']} does not exist"
        elif target.suffix in (".rs", ".py"):
            sources.append(without_spaces(read(target)))
        elif target.suffix == ".md" and link["anchor"] and link["anchor"] not in anchors(target):
            yield f"{target.name} has no heading {link['anchor']}"
    for language, code in CODE_BLOCK.findall(text):
        # The reference has Python for clients too, which no file of ours contains.
        is_quoted_python = language == "python" and page.parent.name == "tutorial"
        if (language.startswith("rust") or is_quoted_python) and "{{#include" not in code:
            is_excerpt = any(without_spaces(code) in source for source in sources)
            if not is_excerpt and not is_doctested(page):
                yield f"no source file that this page links to contains this code:\n{code}"


def redirect(page, link):
    target = target_of(page, link)
    if target.is_relative_to(BOOK):
        return link[0]
    base = os.environ.get("BOOK_SOURCE_URL", ROOT.as_uri()).rstrip("/")
    return f"]({base}/{target.relative_to(ROOT).as_posix()}{link['anchor'] or ''})"


def chapters(items):
    for item in items:
        if isinstance(item, dict) and "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def main():
    # mdBook first asks whether a renderer is supported. Exit status 0 says yes.
    if sys.argv[1:2] == ["supports"]:
        return
    _context, book = json.load(sys.stdin.buffer)
    listed = {BOOK / "SUMMARY.md"}
    for chapter in chapters(book["items"]):
        page = BOOK / chapter["source_path"]
        listed.add(page)
        content = INCLUSION.sub(lambda inclusion: included(page, inclusion), chapter["content"])
        if '"header:' in content:
            sys.exit(f"{page}: a link that includes a header must be alone on its line")
        chapter["content"] = LINK.sub(lambda link: redirect(page, link), content)
    errors = [f"{page}: not in SUMMARY.md" for page in BOOK.rglob("*.md") if page not in listed]
    for page in sorted([*listed, *ROOT.glob("*.md")]):
        errors += [f"{page}: {problem}" for problem in problems(page)]
    if errors:
        sys.exit("\n".join(errors))
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
