"""Reads commands from the manual, so that the checks run what its readers run."""

import re
import textwrap

from plane.system import REPOSITORY


def blocks(page: str, heading: str, language: str = "sh") -> list[str]:
    """The blocks of code between a heading of a how-to page and the next one."""
    text = (REPOSITORY / "docs/how-to" / page).read_text()
    # A comment in a block of code looks like the title of a page.
    sections = re.split(r"\n##+ ", text.removeprefix("# "))
    [section] = [section for section in sections if section.startswith(f"{heading}\n")]
    found = re.findall(f"```{language}\n(.*?)```", section, re.DOTALL)
    return [textwrap.dedent(code) for code in found]
