# SPDX-License-Identifier: Apache-2.0
"""docs_site.py DIRECTORY: builds the Markdown pages of the repository into a site with Zensical.

The pages link to each other and to source files across the whole tree. Zensical therefore gets a
copy of every page that README.md leads to, and of the files that they link to, at their usual
paths. The navigation follows the index page of each section. web/site has the styles and the test.
"""

import json
import math
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import textwrap

ROOT = pathlib.Path(__file__).resolve().parent.parent
CODE_BLOCK = re.compile(r"(^ *```.*?^ *```)", re.M | re.S)
COMMENT = re.compile(r"^ *<!--.*?-->$", re.M | re.S)
LINK = re.compile(r"(?<=\]\()(?!\w+:)[^)#\s]+")
# GitHub lets a list or a table interrupt a paragraph, but Python-Markdown needs an empty line.
BLOCK_AFTER_TEXT = re.compile(r"^(?![-|\s]|\d+\. )(.+\n)(?=- |\||1\. )", re.M)
# The guide is the front page.
MOVED = {"docs/guide/README.md": "index.md", "README.md": "about.md"}
# A section is an index page, which lists the pages of its directory, or a list of pages.
SECTIONS = {
    "Guide": "docs/guide/README.md",
    "Design": ["docs/design.md", "ARCHITECTURE.md"],
    "Reference": "docs/reference/README.md",
    "Reports": "docs/reports/README.md",
    "Operations": ["docs/guarantees.md", "docs/operations/failures.md", "deploy/README.md"],
    "Internals": "docs/internals/README.md",
    "Decisions": "docs/decisions/README.md",
    "Formats": "docs/formats/README.md",
    "Project": ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "STYLE.md", "docs/releasing.md"],
}
STYLES, SCRIPT, ICON = "web/site/site.css", "web/site/site.js", "web/src/icon.svg"
THEME = {
    "font": False,  # fonts would be loaded from another host
    "logo": ICON,
    "favicon": ICON,
    "features": [
        "content.code.copy",
        "navigation.footer",
        "navigation.sections",
        "navigation.tabs",
        "search.highlight",
    ],
    "palette": [
        {
            "media": "(prefers-color-scheme: light)",
            "scheme": "default",
            "toggle": {"icon": "lucide/sun", "name": "Switch to dark mode"},
        },
        {
            "media": "(prefers-color-scheme: dark)",
            "scheme": "slate",
            "toggle": {"icon": "lucide/moon", "name": "Switch to light mode"},
        },
    ],
}
# Only what GitHub renders too. The anchors of headings must also be the same as there.
EXTENSIONS = [
    "sane_lists",
    "tables",
    "pymdownx.superfences",
    {"pymdownx.highlight": {"pygments_lang_class": True}},
    {"toc": {"permalink": True, "slugify": {"kwds": {"case": "lower"}}}},
]


def target_of(page, link):
    """Returns the file that a link leads to, relative to the root."""
    path = (ROOT / page.parent / link).resolve().relative_to(ROOT)
    if not (ROOT / path).exists():
        sys.exit(f"{page}: {link} leads nowhere")
    return path / "README.md" if (ROOT / path).is_dir() else path


def parts_of(page):
    """Returns prose and code blocks in turn, without comments. A directory without a README gets a
    list of its files instead."""
    path = ROOT / page
    if not path.exists() and page.name == "README.md":
        names = sorted(file.name for file in path.parent.iterdir() if file.is_file())
        return [f"# {page.parent}\n\n" + "".join(f"- [{name}]({name})\n" for name in names)]
    parts = CODE_BLOCK.split(path.read_text())
    parts[::2] = [COMMENT.sub("", prose) for prose in parts[::2]]
    return parts


def links_of(page, prose):
    return [target_of(page, link) for link in LINK.findall(prose)]


def place_of(path):
    """Returns the path in the site. Browsers display a source file only if it is served as text."""
    if path.suffix in (".md", ".png", ".svg", ".json") or path.match("docs/*/gen/*.html"):
        return pathlib.Path(MOVED.get(str(path), path))
    return pathlib.Path(
        *(part.lstrip(".") for part in path.parts[:-1]), f"{path.name.lstrip('.')}.txt"
    )


def list_indent(text):
    """GitHub indents each level of a list by two or three spaces, and Python-Markdown by four."""
    return "    " * math.ceil((len(text) - len(text.lstrip(" "))) / 3)


def converted_prose(page, prose):
    def link(match):
        return os.path.relpath(place_of(target_of(page, match[0])), place_of(page).parent)

    prose = BLOCK_AFTER_TEXT.sub(r"\1\n", LINK.sub(link, prose))
    # In a table, GitHub needs a backslash before a "|" in code. Python-Markdown would show it.
    prose = re.sub(r"`[^`\n]+`", lambda code: code[0].replace(r"\|", "|"), prose)
    return re.sub(r"^ +", lambda spaces: list_indent(spaces[0]), prose, flags=re.M)


def converted(page):
    parts = parts_of(page)
    parts[::2] = [converted_prose(page, prose) for prose in parts[::2]]
    parts[1::2] = [
        f"\n{textwrap.indent(textwrap.dedent(code), list_indent(code))}\n" for code in parts[1::2]
    ]
    return "".join(parts)


def copy_reachable_files(folder):
    waiting = [pathlib.Path("README.md")]
    waiting += [
        pathlib.Path(page)
        for pages in SECTIONS.values()
        for page in ([pages] if isinstance(pages, str) else pages)
    ]
    while waiting:
        path = waiting.pop()
        copy = folder / place_of(path)
        if copy.exists():
            continue
        copy.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix == ".md":
            copy.write_text(converted(path))
            waiting += links_of(path, "".join(parts_of(path)[::2]))
        else:
            shutil.copy(ROOT / path, copy)
    for path in (STYLES, SCRIPT, ICON):
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / path, folder / path)


def entry_of(page):
    title = re.search(r"^# (.+)", parts_of(page)[0], re.M)[1]
    return {title.replace("`", ""): str(place_of(page))}


def entries_of(index):
    """Returns an index and the pages of its directory, in its order and grouped by its headings."""
    entries, listed = [entry_of(index)], {index}
    pieces = re.split(r"^## (.+)", "".join(parts_of(index)[::2]), flags=re.M)
    for heading, prose in zip([None, *pieces[1::2]], pieces[::2]):
        pages = [
            page
            for page in dict.fromkeys(links_of(index, prose))
            if page.suffix == ".md" and page.parent == index.parent and page not in listed
        ]
        listed.update(pages)
        group = list(map(entry_of, pages))
        entries += [{heading: group}] if heading and group else group
    return entries


def navigation():
    return [
        {
            title: entries_of(pathlib.Path(pages))
            if isinstance(pages, str)
            else [entry_of(pathlib.Path(page)) for page in pages]
        }
        for title, pages in SECTIONS.items()
    ]


def main(site):
    with tempfile.TemporaryDirectory() as work:
        copy_reachable_files(pathlib.Path(work, "pages"))
        config = pathlib.Path(work, "mkdocs.yml")
        config.write_text(
            json.dumps(
                {
                    "site_name": "Quorate",
                    "docs_dir": "pages",
                    "site_dir": "site",
                    "nav": navigation(),
                    "use_directory_urls": False,
                    "theme": THEME,
                    "markdown_extensions": EXTENSIONS,
                    "extra_css": [STYLES],
                    "extra_javascript": [SCRIPT],
                }
            )
        )
        status = subprocess.call(
            [sys.executable, "-m", "zensical", "build", "--strict", "-f", config]
        )
        if status == 0:
            shutil.rmtree(site, ignore_errors=True)
            shutil.move(pathlib.Path(work, "site"), site)
        return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
