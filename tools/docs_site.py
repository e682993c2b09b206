# SPDX-License-Identifier: Apache-2.0
"""docs_site.py DIRECTORY: builds the Markdown pages of the repository into a site with MkDocs.

The pages link to each other and to source files across the whole tree. So MkDocs gets a copy of
every page that README.md leads to, and of the files that they link to, at their usual paths.
"""
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parent.parent
CODE_BLOCK = re.compile(r"(^ *```.*?^ *```)", re.M | re.S)
LINK = re.compile(r"(?<=\]\()(?!\w+:)[^)#\s]+")
# GitHub lets a list or a table interrupt a paragraph, but Python-Markdown needs an empty line.
BLOCK_AFTER_TEXT = re.compile(r"^(?![-|\s]|\d+\. )(.+\n)(?=- |\||1\. )", re.M)
SECTIONS = {"Guide": "guide", "Internals": "internals", "Decisions": "decisions",
            "Formats": "formats"}


def target_of(page, link):
    """Returns the file that a link leads to, relative to the root."""
    path = (ROOT / page.parent / link).resolve().relative_to(ROOT)
    return path / "README.md" if (ROOT / path).is_dir() else path


def text_of(page):
    """A folder without a README gets a list of its files instead."""
    path = ROOT / page
    if path.exists() or page.name != "README.md":
        return path.read_text()
    names = sorted(file.name for file in path.parent.iterdir() if file.is_file())
    return f"# {page.parent}\n\n" + "".join(f"- [{name}]({name})\n" for name in names)


def links_of(page):
    prose = "".join(CODE_BLOCK.split(text_of(page))[::2])
    return [target_of(page, link) for link in LINK.findall(prose)]


def place_of(path):
    """Browsers display a source file only if it is served as text."""
    if path.suffix in (".md", ".png", ".svg", ".json"):
        return path
    return pathlib.Path(*(part.lstrip(".") for part in path.parts[:-1]),
                        f"{path.name.lstrip('.')}.txt")


def converted(page):
    def link(match):
        return os.path.relpath(place_of(target_of(page, match[0])), page.parent)

    parts = CODE_BLOCK.split(text_of(page))
    parts[::2] = [BLOCK_AFTER_TEXT.sub(r"\1\n", LINK.sub(link, part)) for part in parts[::2]]
    return "".join(parts)


def copy_reachable_files(folder):
    waiting = [pathlib.Path("README.md")]
    while waiting:
        path = waiting.pop()
        copy = folder / place_of(path)
        if copy.exists():
            continue
        copy.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix == ".md":
            copy.write_text(converted(path))
            waiting += links_of(path)
        else:
            shutil.copy(ROOT / path, copy)


def pages_of(index, folder):
    """Returns an index and the pages below `folder` that it links to, in its order."""
    pages = [page for page in links_of(index) if page.suffix == ".md" and folder in page.parents]
    return [str(page) for page in dict.fromkeys([index, *pages])]


def navigation():
    docs = pathlib.Path("docs")
    sections = {title: pages_of(docs / name / "README.md", docs / name)
                for title, name in SECTIONS.items()}
    listed = {page for pages in sections.values() for page in pages}
    others = [page for page in pages_of(docs / "README.md", docs) if page not in listed]
    return ["README.md", *others, *({title: pages} for title, pages in sections.items())]


def main(site):
    with tempfile.TemporaryDirectory() as work:
        copy_reachable_files(pathlib.Path(work, "pages"))
        config = pathlib.Path(work, "mkdocs.yml")
        config.write_text(json.dumps({
            "site_name": "Quorate", "docs_dir": "pages", "site_dir": os.path.abspath(site),
            "nav": navigation(), "use_directory_urls": False,
            # The highlighter would be loaded from another site.
            "theme": {"name": "readthedocs", "highlightjs": False},
            "validation": {"nav": {"omitted_files": "ignore"}}}))
        return subprocess.call([sys.executable, "-m", "mkdocs", "build", "--strict", "-f", config])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
