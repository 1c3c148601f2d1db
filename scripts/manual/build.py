"""Builds the manual into bin/manual with mdBook. The pages and the search work without a server or a network.

The lists in docs/README.md are the navigation. The build fails if a page of docs is neither in them nor in
APPENDICES, or if a link is broken.
A link to a source file becomes its path, or a link below $SOURCE_URL if that is set.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import unquote, urlsplit

MDBOOK_VERSION = "0.5.2"
HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
DOCS = ROOT / "docs"
CONTENTS = DOCS / "README.md"
OUTPUT = ROOT / "bin/manual"

# What a match in the search counts, by section. In all other sections it counts 1.
WEIGHTS = {"Reference": 0.6, "Specification": 0.25, "Internals": 0.25}

# Pages for contributors and reviewers. mdBook builds only the pages in its sidebar, so each one folds under a page
# that links to it.
APPENDICES = {
    DOCS / "architecture.md": [DOCS / "spec/safety.md", DOCS / "spec/model/README.md", DOCS / "spec/twins.md"],
}

# The command reference is built from the output of --help, which tests keep in these files. It follows cli.md.
COMMANDS = "reference/commands.md"
HELP_FILES = [
    ROOT / "cmd/bizra/testdata/help.txt",
    ROOT / "cmd/bizra-sim/internal/commands/testdata/help.txt",
    ROOT / "storage/lake/cmd/bizra-lake/testdata/help.txt",
]

# Code is matched first, so that what looks like a link in it stays as it is.
CODE_OR_LINK = re.compile(
    r"^ *```.*?^ *```|`[^`]*`|(?P<image>!?)\[(?P<text>(?:`[^`]*`|[^\[\]`])*)\]\((?P<target>[^)\s]+)\)",
    re.MULTILINE | re.DOTALL,
)


def find_mdbook():
    """Returns the pinned mdBook. It installs it into bin/mdbook if the PATH does not have it."""
    prefix = ROOT / "bin/mdbook"
    installed = prefix / "bin/mdbook"
    for program in filter(shutil.which, ["mdbook", installed]):
        if subprocess.check_output([program, "--version"], text=True).split()[-1] == "v" + MDBOOK_VERSION:
            return program

    installer = shutil.which("micromamba") or shutil.which("conda")
    if not installer:
        sys.exit(f"mdBook is missing: install micromamba, or run `cargo install --locked mdbook@{MDBOOK_VERSION}`")

    source = ["--override-channels", "--channel", "conda-forge", f"mdbook={MDBOOK_VERSION}"]
    subprocess.run([installer, "create", "--yes", "--quiet", "--prefix", prefix, *source], check=True)
    return installed


def place(file):
    """Returns the path of a file in the manual, whose top is the folder docs."""
    if file == CONTENTS:
        return Path("index.md")
    return file.relative_to(DOCS if file.is_relative_to(DOCS) else ROOT)


def command_reference() -> str:
    """Returns a page with the help of each command that its parent lists."""
    helps: dict[str, str] = {}
    for file in HELP_FILES:
        parts = re.split(r"^\$ (.+) --help\n", file.read_text(), flags=re.MULTILINE)
        helps.update(zip(parts[1::2], parts[2::2], strict=True))

    sections = ["# Command reference\n"]
    listed = set()
    for command, text in helps.items():
        parent, _, name = command.rpartition(" ")
        if not parent or (parent in listed and f"\n  {name} " in helps[parent]):
            listed.add(command)
            sections.append(f"## {command}\n\n```text\n{text.strip()}\n```\n")
    return "\n".join(sections)


def read_contents():
    """Returns mdBook's SUMMARY.md, and the weight of each page."""
    summary = ["# Summary", "[Contents](index.md)"]
    pages = {CONTENTS: min(WEIGHTS.values())}
    for section in CONTENTS.read_text().split("\n## ")[1:]:
        name = section.splitlines()[0]
        summary.append(f"\n# {name}\n")
        for title, target in re.findall(r"^- \[(.+?)\]\((.+?)\)", section, re.MULTILINE):
            page = (DOCS / target).resolve()
            pages[page] = WEIGHTS.get(name, 1)
            summary.append(f"- [{title}]({place(page)})")

            if page == DOCS / "reference/cli.md":
                summary.append(f"- [Command reference]({COMMANDS})")

            for child in APPENDICES.get(page, []):
                pages[child] = pages[page]
                heading = child.read_text().splitlines()[0].lstrip("# ")
                summary.append(f"  - [{heading}]({place(child)})")

    return "\n".join(summary), pages


def write(file, content):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)


def copy_page(page, pages, folder):
    """Copies a page and its pictures into the folder, with links that fit their new places."""

    def relink(match):
        url = urlsplit(match["target"] or "")
        file = (page.parent / unquote(url.path)).resolve()
        if url.scheme or not url.path or not file.exists():
            return match[0]  # broken_links reports a missing file

        if match["image"]:
            write(folder / place(file), file.read_bytes())
        elif file not in pages:
            return source_link(match["text"], file.relative_to(ROOT))

        moved = url._replace(path=os.path.relpath(place(file), place(page).parent))
        return f"{match['image']}[{match['text']}]({moved.geturl()})"

    write(folder / place(page), CODE_OR_LINK.sub(relink, page.read_text()).encode())


def source_link(text, path):
    if base := os.environ.get("SOURCE_URL"):
        return f"[{text}]({base.rstrip('/')}/{path})"
    if str(path).endswith(text.strip("`/")):
        return f"`{path}`"
    return f"{text} (`{path}`)"


def broken_links():
    """Yields the links in the built pages that lead to no file or no heading."""
    pages = {file: file.read_text() for file in OUTPUT.resolve().rglob("*.html")}
    for page, html in pages.items():
        for target in re.findall(r'<(?:a|img) [^>]*?(?:href|src)="([^"]*)"', html):
            url = urlsplit(unquote(target))
            file = (page.parent / (url.path or page.name)).resolve()
            has_heading = not url.fragment or f'id="{url.fragment}"' in pages.get(file, "")
            if not url.scheme and not (file.is_file() and has_heading):
                yield f"{os.path.relpath(page)}: the link {target} is broken"


def main():
    summary, pages = read_contents()
    weights = {str(place(page).with_suffix(".html")): weight for page, weight in pages.items()}
    weights[COMMANDS.replace(".md", ".html")] = WEIGHTS["Reference"]
    for page in pages:
        if not page.is_file():
            sys.exit(f"docs/README.md lists {os.path.relpath(page)}, which does not exist")

    with tempfile.TemporaryDirectory() as work:
        book = shutil.copytree(HERE, Path(work) / "book")
        write(book / "src/SUMMARY.md", summary.encode())
        write(book / "src" / COMMANDS, command_reference().encode())
        write(book / "weights.js", f"window.pageWeights = {json.dumps(weights)};".encode())
        for page in pages:
            copy_page(page, pages, book / "src")
        subprocess.run([find_mdbook(), "build", book, "--dest-dir", OUTPUT], check=True)

    unlisted = sorted(set(DOCS.rglob("*.md")) - set(pages))
    faults = [f"{os.path.relpath(page)} needs a line in docs/README.md" for page in unlisted]
    faults.extend(broken_links())
    if faults:
        sys.exit("\n".join(faults))
    print(f"Open {(OUTPUT / 'index.html').as_uri()}")


if __name__ == "__main__":
    main()
