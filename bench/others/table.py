"""The rows of a run."""

import sys


def short(number: float) -> str:
    """About three digits."""
    return f"{number:,.0f}" if number >= 100 else f"{number:.1f}" if number >= 10 else f"{number:.2f}"


class Table:
    """A table in Markdown. Each row is also shown as progress."""

    def __init__(self) -> None:
        self.lines = ["| | granary | the others | ratio to the best |", "|---|--:|---|--:|"]

    def section(self, title: str) -> None:
        self.add(f"| **{title}** | | | |")

    def row(self, what: str, own: float, others: dict[str, float]) -> None:
        """Less is better."""
        shown = ", ".join(f"{name} {short(value)}" for name, value in others.items())
        ratio = f"{own / min(others.values()):.2f}" if others else ""
        self.add(f"| {what} | {short(own)} | {shown} | {ratio} |")

    def add(self, line: str) -> None:
        self.lines.append(line)
        print(line, file=sys.stderr, flush=True)

    def __str__(self) -> str:
        return "\n".join(self.lines)
