"""Checks that relative links in Markdown, and pages of the manual that any file names, exist with their anchors."""

import os
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote

# The text of each file, by its path in the checkout.
Files = dict[str, str]

FENCED_CODE = re.compile(r"^ *(`{3,}|~{3,}).*?^ *\1", re.MULTILINE | re.DOTALL)
INLINE_CODE = re.compile(r"(`+)(?:(?!\n\n).)+?\1", re.DOTALL)
LINK = re.compile(r"""(?:\]\(<?|^ *\[[^]^\n]+\]: +|\b(?:src|href)=")([^\s)">]+)""", re.MULTILINE)
URL = re.compile(r"[a-z][a-z0-9+.-]*:|//")
# A path that goes on to the left belongs to a URL or to another project.
NAMED_PAGE = re.compile(r"(?<![\w/.-])/?(?:\.\.?/)*(docs/[\w./-]+\.md(?:#[\w-]+)?)")


def without(code: re.Pattern[str], text: str) -> str:
    """Keeps the numbers of the lines."""
    return code.sub(lambda found: "\n" * found[0].count("\n"), text)


def anchors(page: str) -> set[str]:
    """The anchors that GitHub gives to the headings, and those in HTML."""
    page = without(FENCED_CODE, page)
    found = set(re.findall(r'<\w+ (?:id|name)="([^"]+)"', page))
    seen: Counter[str] = Counter()

    for heading in re.findall(r"^#{1,6} +(.*\S)", page, re.MULTILINE):
        slug = re.sub(r"\]\([^)]*\)|[^\w -]", "", heading.lower()).replace(" ", "-")
        found.add(f"{slug}-{seen[slug]}" if seen[slug] else slug)
        seen[slug] += 1
    return found


def targets(pattern: re.Pattern[str], text: str) -> Iterator[tuple[int, str]]:
    for found in pattern.finditer(text):
        yield text.count("\n", 0, found.start()) + 1, unquote(found[1])


def references(name: str, text: str) -> Iterator[tuple[int, str]]:
    """The line and the target, from the root of the checkout, of each reference in a file."""
    if "docs/" in text:
        yield from targets(NAMED_PAGE, text)
    if not name.endswith(".md"):
        return

    for line, target in targets(LINK, without(INLINE_CODE, without(FENCED_CODE, text))):
        if target.startswith("#"):
            yield line, name + target
        elif not URL.match(target):
            yield line, os.path.normpath(Path(name).parent / target).lstrip("/")


def broken(files: Files) -> Iterator[str]:
    directories = {str(parent) for name in files for parent in Path(name).parents}

    for name, text in files.items():
        for line, target in sorted(set(references(name, text))):
            path, _, anchor = target.partition("#")
            if path not in files and path not in directories:
                yield f"{name}:{line}: there is no {path}"
            elif anchor and path.endswith(".md") and anchor not in anchors(files[path]):
                yield f"{name}:{line}: {path} has no anchor #{anchor}"


def main() -> int:
    root = Path(__file__).resolve().parents[2]
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=root, text=True).split("\0")
    files = {name: (root / name).read_text("utf-8", "replace") for name in names if (root / name).is_file()}

    complaints = list(broken(files))
    print(*complaints, f"links: {len(complaints)} broken in {len(files)} files", sep="\n")
    return 1 if complaints else 0


if __name__ == "__main__":
    sys.exit(main())
