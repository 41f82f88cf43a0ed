"""Prints tables, and puts them and the plots into the documents."""

import re

from servers import ROOT

PAGES = ["README.md", "docs/reference/PERFORMANCE.md", "docs/operations/CAPACITY.md"]

# False while the pages describe another build or machine. Then figures are only printed.
is_writing = True


def cell(value):
    """Writes counts exactly, and measured values with three digits."""
    if isinstance(value, float):
        return f"{float(f'{value:.3g}'):,.10g}"
    return f"{value:,}" if isinstance(value, int) else value


def show(head, rows):
    """Prints a table, and returns its text."""
    lines = [f"| {' | '.join(map(cell, row))} |\n" for row in [head, *rows]]
    lines.insert(1, "|---" * len(head) + "|\n")
    print("".join(lines), flush=True)
    return "".join(lines)


def replace(name, text):
    """Replaces the tables below the comments `<!-- benches: NAME -->`. The name is a regular expression."""
    marked = re.compile(rf"(<!-- benches: {name} -->\n\n)(\|.*\n)*")
    pages = [page for page in (ROOT / page for page in PAGES) if marked.search(page.read_text())]
    assert pages, f"no page has a place for the table {name}"
    for page in pages:
        page.write_text(marked.sub(lambda found: found[1] + text, page.read_text()))


def table(name, head, rows):
    text = show(head, rows)
    if is_writing:
        replace(name, text)


def clear():
    """Empties all tables, so that a measurement that fails leaves no figures of another build."""
    replace(r"\S+", "")


def plot(name, rows, columns, draw, **options):
    """Calls `draw` with a list of axes, and writes docs/images/NAME.svg."""
    import matplotlib.figure

    matplotlib.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": name, "font.size": 9})
    figure = matplotlib.figure.Figure(figsize=(10, 3 * rows), layout="constrained")
    draw(list(figure.subplots(rows, columns, **options).flat))
    if is_writing:
        figure.savefig(ROOT / f"docs/images/{name}.svg", metadata={"Date": None, "Creator": None})
