"""Fills the generated blocks of a page, and leaves its prose alone.

<!-- generated flags: --listen, --oidc-* -->
<!-- end -->

This block gets the rows of the table `flags` whose keys match a pattern, unless an earlier block has them.
Each pattern must match a row, and each row must find a block.
"""

import re
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

BLOCK = re.compile(
    r"(?P<start><!-- generated (?P<table>\w+): (?P<patterns>.+) -->\n)(?:(?!<!--).*\n)*(?P<end><!-- end -->)"
)


class GenerationError(Exception):
    """A comment, a help text or a page needs a correction."""


@dataclass
class Row:
    key: str
    cells: list[str]


@dataclass
class Table:
    name: str
    columns: list[str]
    rows: list[Row]

    def take(self, pattern: str) -> list[Row]:
        taken = [row for row in self.rows if fnmatchcase(row.key, pattern)]
        if not taken:
            raise GenerationError(f"a block of {self.name} asks for `{pattern}`, which matches nothing")
        self.rows = [row for row in self.rows if row not in taken]
        return taken

    def render(self, rows: list[Row]) -> str:
        """A table with one column becomes a list."""
        if len(self.columns) == 1:
            return ", ".join(row.cells[0] for row in rows) + "\n"
        rule = "|---" * len(self.columns) + "|\n"
        return table_line(self.columns) + rule + "".join(table_line(row.cells) for row in rows)


def table_line(cells: list[str]) -> str:
    return "| " + " | ".join(cell.replace("|", r"\|") for cell in cells) + " |\n"


def fill(page: Path, tables: list[Table]) -> str:
    by_name = {table.name: table for table in tables}

    def fill_block(block: re.Match[str]) -> str:
        table = by_name.get(block["table"])
        if table is None:
            raise GenerationError(f"{page.name} has no table `{block['table']}`; use one of {list(by_name)}")
        rows = [row for pattern in block["patterns"].split(", ") for row in table.take(pattern)]
        return f"{block['start']}\n{table.render(rows)}\n{block['end']}"

    text, filled = BLOCK.subn(fill_block, page.read_text("utf-8"))
    if filled != text.count("<!-- generated"):
        raise GenerationError(f"{page.name}: a generated block is malformed or lacks its `<!-- end -->`")
    if unplaced := sorted({row.key for table in tables for row in table.rows}):
        raise GenerationError(f"{page.name}: add {unplaced} to the first line of a generated block")
    return text
