"""Finds the black-box tests in their sources, and prints the names of the long ones.

The test runner cannot select ignored tests by their reason.
"""

import dataclasses
import re

from selection import BLACK_BOX, ROOT, module_of

TEST = re.compile(r"^((?:#\[.*\n)+)(?:async )?fn (\w+)", re.MULTILINE)


@dataclasses.dataclass(frozen=True)
class Case:
    module: str
    name: str
    is_ignored: bool
    # Files, or the beginnings of the names of other black-box tests.
    covered_by: list[str]

    @property
    def is_long(self) -> bool:
        return self.is_ignored and not self.covered_by


def cases_in(module: str, source: str) -> list[Case]:
    cases = []
    for attributes, function in TEST.findall(source):
        if re.search(r"#\[(?:tokio::)?test\b", attributes):
            reason = re.search(r'#\[ignore = "covered by (.+)"', attributes)
            covers = reason[1].split(" and ") if reason else []
            cases.append(Case(module, f"{module}::{function}", "#[ignore" in attributes, covers))
    return cases


SOURCES = {
    module_of(str(path.relative_to(ROOT))): path.read_text()
    for path in sorted((ROOT / BLACK_BOX).rglob("*.rs"))
}
CASES = [case for module, source in SOURCES.items() for case in cases_in(module, source)]

if __name__ == "__main__":
    print(*(case.name for case in CASES if case.is_long))
