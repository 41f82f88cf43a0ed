"""Prints tables, and puts them and the plots into the documents."""

import re

from .processes import ROOT

PAGES = ["README.md", "docs/reference/PERFORMANCE.md", "docs/operations/CAPACITY.md"]


def cell(value):
    """Writes counts exactly, and measured values with three digits."""
    if isinstance(value, float):
        return f"{float(f'{value:.3g}'):,.10g}"
    return f"{value:,}" if isinstance(value, int) else value


def table(name, head, rows):
    """Replaces the table below the comment `<!-- benches: NAME -->`."""
    lines = [f"| {' | '.join(map(cell, row))} |\n" for row in [head, *rows]]
    lines.insert(1, "|---" * len(head) + "|\n")
    print("".join(lines), flush=True)
    mark = f"<!-- benches: {name} -->\n\n"
    for page in (ROOT / page for page in PAGES):
        page.write_text(re.sub(rf"{mark}(\|.*\n)*", mark + "".join(lines), page.read_text()))


def plot(name, rows, columns, draw, **options):
    """Calls `draw` with a list of axes, and writes docs/images/NAME.svg."""
    import matplotlib.figure

    matplotlib.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": name, "font.size": 9})
    figure = matplotlib.figure.Figure(figsize=(10, 3 * rows), layout="constrained")
    draw(list(figure.subplots(rows, columns, **options).flat))
    figure.savefig(ROOT / f"docs/images/{name}.svg", metadata={"Date": None, "Creator": None})
