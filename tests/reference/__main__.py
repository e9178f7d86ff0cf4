"""Generates the tables of docs/reference from the binary's help and from doc comments.

python3 -B tests/reference write BINARY     updates the pages
python3 -B tests/reference check BINARY     fails if a page is stale, and prints the difference
"""

import argparse
import difflib
import sys
from pathlib import Path

import command_line
import doc_comments
from pages import GenerationError, Table, fill

ROOT = Path(__file__).resolve().parents[2]
RECORDS = ROOT / "src/model/records/README.md"


def generate(binary: Path) -> dict[Path, str]:
    files = sorted(ROOT.glob("src/**/*.rs"))
    sources = {file.relative_to(ROOT): file.read_text("utf-8") for file in files}
    names = doc_comments.annotations(sources)
    records = Table(names.name, names.columns, names.take("Names that Coracle sets"))
    tables = {
        "problem-codes.md": [doc_comments.problem_codes(sources)],
        "annotations.md": [names],
        "ingress-annotations.md": [doc_comments.ingress_annotations(sources)],
        "commands.md": command_line.commands(binary),
        "configuration.md": [command_line.node_flags(binary)],
    }
    pages = [ROOT / "docs/reference" / name for name in tables]
    return {page: fill(page, tables[page.name]) for page in pages} | {RECORDS: fill(RECORDS, [records])}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["write", "check"])
    parser.add_argument("binary", type=Path)
    arguments = parser.parse_args()

    pages = generate(arguments.binary.resolve())
    stale = {page: text for page, text in pages.items() if page.read_text("utf-8") != text}
    for page, text in stale.items():
        name = str(page.relative_to(ROOT))
        if arguments.action == "write":
            page.write_text(text, "utf-8")
            print(f"wrote {name}")
        else:
            old = page.read_text("utf-8").splitlines(keepends=True)
            sys.stdout.writelines(difflib.unified_diff(old, text.splitlines(keepends=True), name, "generated", n=0))

    if stale and arguments.action == "check":
        sys.exit(f"The reference is stale. Run: python3 -B tests/reference write {arguments.binary}")


if __name__ == "__main__":
    try:
        main()
    except (GenerationError, OSError) as error:
        sys.exit(f"error: {error}")
