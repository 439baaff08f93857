"""An mdBook preprocessor that ties the book to the repository around it.

Pages use ordinary relative links and literal code, so that they can be read without mdBook.
The build fails if a link has no target, or if a block of Rust is not an excerpt of a source file
that its page links to. Pages that run as doctests may have any Rust. Links that leave the book are
redirected to BOOK_SOURCE_URL, or else to this checkout. If BOOK_GALLERY_URL is set, the first page
links to the gallery there.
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


def read(path):
    return path.read_text(encoding="utf-8")


def anchors(page):
    headings = re.findall(r"^#+ (.*)", CODE_BLOCK.sub("", read(page)), re.M)
    return {"#" + re.sub(r"[^\w -]", "", text.lower()).replace(" ", "-") for text in headings}


def target_of(page, link):
    return (page.parent / link["path"]).resolve() if link["path"] else page


def without_spaces(code):
    return "".join(code.split())


def header_as_shown(source):
    """A file's `//!` header without the hidden lines of doctests, as pages copy it."""
    lines = re.findall(r"^//! ?(.*)", read(source), re.M)
    return "\n".join(line for line in lines if not re.match(r"\s*#( |$)", line))


def is_doctested(page):
    for folder in ["src", "models", "tests"]:
        for source in (ROOT / folder).rglob("*.rs"):
            included = re.findall(r'doc = include_str!\("([^"]*)"\)', read(source))
            if any((source.parent / path).resolve() == page for path in included):
                return True
    return False


def problems(page):
    text = read(page)
    sources = []
    for link in LINK.finditer(text):
        if link["path"] is None:
            continue
        target = target_of(page, link)
        if not target.exists():
            yield f"{link['path']} does not exist"
        elif target.suffix in (".rs", ".go", ".py"):
            sources += [without_spaces(read(target)), without_spaces(header_as_shown(target))]
        elif target.suffix == ".md" and link["anchor"] and link["anchor"] not in anchors(target):
            yield f"{target.name} has no heading {link['anchor']}"
    for language, code in CODE_BLOCK.findall(text):
        # The reference has Python for clients too, which no file of ours contains.
        is_quoted = language in ("go", "python") and page.parent.name == "tutorial"
        if (language.startswith("rust") or is_quoted) and "{{#include" not in code:
            is_excerpt = any(without_spaces(code) in source for source in sources)
            if not is_excerpt and not is_doctested(page):
                yield f"no source file that this page links to contains this code:\n{code}"


def redirect(page, link):
    target = target_of(page, link)
    if target.is_relative_to(BOOK):
        return link[0]
    base = os.environ.get("BOOK_SOURCE_URL", ROOT.as_uri()).rstrip("/")
    return f"]({base}/{target.relative_to(ROOT).as_posix()}{link['anchor'] or ''})"


def with_gallery(text):
    url = os.environ.get("BOOK_GALLERY_URL")
    link = f"[The gallery]({url}) has a page for every counterexample, which you can step through."
    return text.replace("<!-- the gallery -->", link if url else "")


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
        linked = LINK.sub(lambda link: redirect(page, link), chapter["content"])
        chapter["content"] = with_gallery(linked)
    errors = [f"{page}: not in SUMMARY.md" for page in BOOK.rglob("*.md") if page not in listed]
    for page in sorted([*listed, *ROOT.glob("*.md")]):
        errors += [f"{page}: {problem}" for problem in problems(page)]
    if errors:
        sys.exit("\n".join(errors))
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
