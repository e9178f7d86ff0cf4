"""Draws the chart of docs/reference/benchmarks.md from that page's table of comparisons."""

import math
import re
from dataclasses import dataclass
from html import escape
from pathlib import Path

PAGE = Path(__file__).resolve().parents[1] / "docs/reference/benchmarks.md"
WIDTH = 860
ROW_HEIGHT = 22
# The axis is logarithmic, so that half as fast is as far from the peer as twice as fast.
TICKS = (0.125, 0.25, 0.5, 1, 2, 4, 8, 16, 32)
PEER_X = 520
DOUBLING_WIDTH = 52


@dataclass(frozen=True)
class Comparison:
    label: str
    median: float
    lowest: float
    highest: float
    budget: float | None


def read_comparisons(page: str) -> list[Comparison]:
    section = page.partition("## Comparisons\n")[2].partition("\n#")[0]
    _header, *rows = [line for line in section.splitlines() if line.startswith("| ")]

    comparisons = []
    for row in rows:
        work, _figure, peer, ratio, budget = (cell.strip() for cell in row.strip("|").split("|"))
        median, lowest, highest = map(float, re.findall(r"[\d.]+", ratio))
        comparisons.append(Comparison(f"{work} / {peer}", median, lowest, highest, float(budget) if budget else None))
    return comparisons


def position(ratio: float) -> int:
    return round(PEER_X + DOUBLING_WIDTH * math.log2(ratio))


def text(x: int, y: int, anchor: str, content: str) -> str:
    return f'<text x="{x}" y="{y}" dy="4" text-anchor="{anchor}">{escape(content)}</text>'


def draw_row(row: Comparison, y: int) -> list[str]:
    shapes = [
        text(position(TICKS[0]) - 8, y, "end", row.label),
        f'<path d="M{PEER_X} {y}H{position(row.median)}" stroke="#7fb2dd" stroke-width="14"/>',
        f'<path d="M{position(row.lowest)} {y}H{position(row.highest)}" stroke="black" stroke-width="2"/>',
    ]
    if row.budget is not None:
        shapes.append(f'<path d="M{position(row.budget)} {y - 9}v18" stroke="#c44e00" stroke-width="3"/>')
    return shapes


def draw(comparisons: list[Comparison]) -> str:
    top = 2 * ROW_HEIGHT
    bottom = top + len(comparisons) * ROW_HEIGHT
    shapes = [
        '<rect width="100%" height="100%" fill="white"/>',
        text(WIDTH // 2, 16, "middle", "Times as fast as the peer: median (bar), range (line) and budget (mark)"),
    ]
    for tick in TICKS:
        shapes.append(f'<path d="M{position(tick)} {top - 10}V{bottom - 10}" stroke="#ccc"/>')
        shapes.append(text(position(tick), bottom, "middle", f"{tick:g}"))
    for number, row in enumerate(comparisons):
        shapes += draw_row(row, top + number * ROW_HEIGHT)

    attributes = f'viewBox="0 0 {WIDTH} {bottom + ROW_HEIGHT}" font-family="sans-serif" font-size="13"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {attributes}>', *shapes, "</svg>\n"])


if __name__ == "__main__":
    PAGE.with_suffix(".svg").write_text(draw(read_comparisons(PAGE.read_text("utf-8"))), "utf-8")
