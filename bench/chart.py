#!/usr/bin/env python3
"""Draws docs/outage.svg from the first table under "Client outage" in docs/benchmarks.md."""

import re
from collections.abc import Iterator
from pathlib import Path

DOCS = Path(__file__).resolve().parents[1] / "docs"
ROW = re.compile(
    r"^\| (.+) \| (Elastic IP|Secondary IP|Two Elastic IPs) \| ([\d,]+) \(\S+\) \| ([\d,]+) \(\S+\) \|", re.MULTILINE
)
COLOURS = {"vipward": "#0969da", "keepalived": "#8c959f"}
WIDTH, LEFT, AXIS_WIDTH, BAR_HEIGHT = 850, 280, 500, 11


def text(x: float, y: int, words: str, attributes: str = "") -> str:
    return f'<text x="{x:g}" y="{y}"{attributes}>{words}</text>'


def bar(x: int, y: int, width: float, colour: str) -> str:
    return f'<rect x="{x}" y="{y}" width="{width:.1f}" height="{BAR_HEIGHT}" fill="{colour}"/>'


def chart(rows: list[tuple[str, str, str, str]]) -> Iterator[str]:
    medians = [[int(figure.replace(",", "")) for figure in row[2:]] for row in rows]
    seconds = max(map(max, medians)) // 1000 + 1
    shapes = [text(10, 22, "Median client outage", ' font-weight="bold"')]
    for index, (name, colour) in enumerate(COLOURS.items()):
        shapes += [bar(LEFT + index * 100, 12, BAR_HEIGHT, colour), text(LEFT + index * 100 + 16, 22, name)]
    y, previous = 30, ""
    for (event, vip, *_), pair in zip(rows, medians):
        if vip != previous:
            shapes.append(text(10, y + 20, vip, ' font-weight="bold"'))
            y, previous = y + 28, vip
        shapes.append(text(LEFT - 8, y + 16, event, ' text-anchor="end"'))
        for index, (median, colour) in enumerate(zip(pair, COLOURS.values())):
            top, width = y + index * (BAR_HEIGHT + 1), max(median / 1000 / seconds * AXIS_WIDTH, 1)
            shapes.append(bar(LEFT, top, width, colour))
            shapes.append(text(LEFT + width + 4, top + BAR_HEIGHT - 1, f"{median:,} ms", ' font-size="11"'))
        y += 32
    yield f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{y + 26}" font-family="sans-serif" font-size="13">'
    yield '<rect width="100%" height="100%" fill="white"/>'
    for second in range(seconds + 1):
        x = LEFT + second / seconds * AXIS_WIDTH
        yield f'<path d="M{x:g} 50V{y}" stroke="#d8dee4"/>'
        yield text(x, y + 16, f"{second} s", ' text-anchor="middle"')
    yield from shapes
    yield "</svg>\n"


if __name__ == "__main__":
    section = (DOCS / "benchmarks.md").read_text(encoding="utf-8").partition("## Client outage")[2]
    table = ROW.findall(next(paragraph for paragraph in section.split("\n\n") if paragraph.startswith("|")))
    (DOCS / "outage.svg").write_text("\n".join(chart(table)), encoding="utf-8")
