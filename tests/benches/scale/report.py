"""The table that a case prints."""

Figures = dict[str, float]

LABEL_WIDTH, COLUMN_WIDTH = 62, 12


def number(value: float) -> str:
    return f"{value:,.0f}" if isinstance(value, int) or abs(value) >= 100 else f"{value:.3g}"


def row(label: str, *cells: str) -> str:
    return f"  {label:<{LABEL_WIDTH}}" + "".join(f"{cell:>{COLUMN_WIDTH}}" for cell in cells)


def table(title: str, quantity: str, columns: dict[int, Figures], *notes: str) -> str:
    """Formats the figures for two values of `quantity`, with the ratio of the second to the first."""
    first, second = columns.values()
    lines = [title, row(quantity, *map(number, columns), "ratio")]
    for label, base in first.items():
        ratio = f"{second[label] / base:.2f}x" if base > 0 else "-"
        lines.append(row(label, number(base), number(second[label]), ratio))
    return "\n".join([*lines, *(f"  {note}" for note in notes)])
