"""The charts of docs/measurements.md show the figures of its tables. REWRITE_GOLDENS=1 draws them anew."""

import os
import re
from dataclasses import dataclass
from xml.sax.saxutils import escape

import pytest

from .conftest import REPOSITORY

DOCS = REPOSITORY / "docs"
WIDTH, LABEL_WIDTH, BARS_WIDTH, LINE_HEIGHT = 720, 330, 340, 20


def figure(section: str, row: str, column: str) -> float:
    """The first number of a cell, in the first table of a section that has the row and the column."""
    text = (DOCS / "measurements.md").read_text().split(f"# {section}\n")[1]
    for table in re.findall(r"(?:^\|.*\n)+", text.split("\n#")[0] + "\n", re.MULTILINE):
        headings, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines())
        for cells in rows:
            if column in headings and " | ".join(cells).startswith(f"{row} | "):
                return float(cells[headings.index(column)].split()[0])
    raise LookupError(f"the section {section!r} has no row {row!r} with a column {column!r}")


@dataclass
class BarChart:
    title: str
    # For each heading, the labels and lengths of its bars.
    groups: dict[str, dict[str, float]]
    # The value at which a dashed line crosses all bars.
    reference: float | None = None

    def to_svg(self) -> str:
        scale = BARS_WIDTH / max(value for bars in self.groups.values() for value in bars.values())
        y = 26
        elements = [f'<text x="12" y="{y}" font-size="15" font-weight="bold">{escape(self.title)}</text>']
        for heading, bars in self.groups.items():
            y += LINE_HEIGHT + 8
            elements.append(f'<text x="12" y="{y}" font-weight="bold">{escape(heading)}</text>')
            for label, value in bars.items():
                y += LINE_HEIGHT
                length = round(value * scale)
                elements += [
                    f'<text x="24" y="{y}">{escape(label)}</text>',
                    f'<text x="{LABEL_WIDTH - 8}" y="{y}" text-anchor="end">{value:.2f}</text>',
                    f'<rect x="{LABEL_WIDTH}" y="{y - 12}" width="{length}" height="15" fill="#60a5fa"/>',
                ]
        if self.reference:
            x = LABEL_WIDTH + round(self.reference * scale)
            elements.append(f'<path d="M{x} 60V{y + 8}" stroke="#444" stroke-dasharray="4 3"/>')
        height = y + 16
        lines = [
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"'
            ' font-family="sans-serif" font-size="13">',
            f"<title>{escape(self.title)}</title>",
            f'<rect width="{WIDTH}" height="{height}" rx="8" fill="#fff"/>',
            *elements,
        ]
        return "\n  ".join(lines) + "\n</svg>\n"


def failover_chart() -> BarChart:
    events = ["planned move", "the owner loses power", "the owner is frozen"]
    faults = ["the node's process is killed", "the host loses power", "the host is frozen"]
    return BarChart(
        "Seconds without service through a floating address (median)",
        {
            "Two servers with DRBD": {it: figure("Moving volumes", it, "DRBD 8.4") for it in events},
            "Two servers with an iSCSI disk": {it: figure("Moving volumes", it, "iSCSI") for it in events},
            "Three servers on CephFS": {it: figure("Failover", it, "Floating address: median") for it in faults},
        },
    )


def speed_chart() -> BarChart:
    def tree(row: str, section: str = "Work on trees") -> dict[str, float]:
        return {step.lower(): figure(section, row, step) for step in ("Copy in", "Walk", "Read", "Delete")}

    disk_rows = {
        "a log of 4 KiB records": "a log, 4 KiB",
        "random writes of 8 KiB, depth 1": "random writes, 8 KiB",
        "cold reads of 8 KiB, depth 32": "cold reads, 8 KiB",
    }
    return BarChart(
        "Speed of one client, relative to Samba (dashed line)",
        {
            "Small files on the default share": tree("default | one"),
            "Small files, not continuously available": tree("not continuously available | one"),
            "Small files, persistent handles on both": tree(
                "default | with persistent handles", "A client in the shape of Windows"
            ),
            "Databases on the default share": {
                label: figure("Databases and virtual disks", row, "of Samba") for label, row in disk_rows.items()
            },
        },
        reference=1,
    )


@pytest.mark.parametrize(("name", "chart"), [("chart-failover.svg", failover_chart), ("chart-speed.svg", speed_chart)])
def test_a_chart_shows_the_figures_of_the_tables(name, chart):
    if os.environ.get("REWRITE_GOLDENS"):
        (DOCS / name).write_text(chart().to_svg())
    assert (DOCS / name).read_text() == chart().to_svg(), "draw it anew with REWRITE_GOLDENS=1"
