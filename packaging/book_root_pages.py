"""An mdBook preprocessor that moves pages from the root of the repository, such as CHANGELOG.md, into the book.

mdBook expects every page below docs/. The links of the sources are those of the repository, so they are adjusted.
"""

import json
import re
import sys


def adjust(items):
    for chapter in (item["Chapter"] for item in items if isinstance(item, dict) and "Chapter" in item):
        if chapter["path"].startswith("../"):
            chapter["path"] = chapter["path"].removeprefix("../")
            chapter["content"] = chapter["content"].replace("](docs/", "](")
        else:
            chapter["content"] = re.sub(r"\]\(((?:\.\./)*)\.\./(ARCHITECTURE|CHANGELOG)", r"](\1\2", chapter["content"])
        chapter["content"] = chapter["content"].replace("](SUMMARY.md)", "](toc.html)")
        adjust(chapter["sub_items"])


# mdBook first asks, with the arguments `supports RENDERER`, and takes exit status 0 for yes.
if len(sys.argv) == 1:
    _context, book = json.load(sys.stdin)
    adjust(book["items"])
    json.dump(book, sys.stdout)
