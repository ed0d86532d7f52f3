"""Checks the selection, and that map.toml keeps up with the sources."""

import collections
import re
import unittest

from selection import BLACK_BOX, CRATES, MAP, ROOT, ROWS, crates_for, module_of, modules_for

# A black-box test adds about three seconds to a run on two cores.
ROW_TESTS_MAX = 40
ENDPOINTS = "node/read/src/sources/endpoints"

# An ignored test runs only in the nightly, so it must be long by nature.
IGNORED_MAX = 30

# The module and the attributes of each black-box test.
CASES = [
    (module_of(str(path.relative_to(ROOT))), attributes)
    for path in (ROOT / BLACK_BOX).rglob("*.rs")
    for attributes in re.findall(r"^((?:#\[.*\n)+)(?:async )?fn ", path.read_text(), re.MULTILINE)
    if re.search(r"#\[(?:tokio::)?test\b", attributes)
]
TESTS = collections.Counter(module for module, attributes in CASES if "#[ignore" not in attributes)
MAPPED = [module for row in ROWS.values() for module in row] + MAP["unmapped"].split()


def is_within(module: str, parents: list[str]) -> bool:
    return any(f"{module}::".startswith(f"{parent}::") for parent in parents)


def tests_in(modules: list[str]) -> int:
    return sum(count for module, count in TESTS.items() if is_within(module, modules))


class Selection(unittest.TestCase):
    def test_a_path_selects_its_crate_and_its_longest_row(self) -> None:
        for path, crates, modules in [
            ("node/read/src/lib.rs", ["read"], ROWS["node/read"]),
            ("node/src/main.rs", ["node"], ROWS["node/src/main"]),
            (f"{ENDPOINTS}/new.rs", ["read"], ROWS[ENDPOINTS]),
            ("node/env/src/readiness.rs", ["env"], ROWS["node/env/src/readiness"]),
            ("query/src/lib.rs", ["query"], ROWS["query"]),
            ("tests/tests/black_box/on_call/protocols.rs", [], ["on_call"]),
            ("docs/flags.md", ["config"], []),
            ("README.md", [], []),
        ]:
            self.assertEqual((crates_for(path), modules_for(path)), (crates, modules), path)
        self.assertIn("storage", crates_for("Cargo.lock"))

    def test_each_crate_has_a_row(self) -> None:
        self.assertEqual([path for path in CRATES if path not in ROWS], [], "add them to map.toml")

    def test_each_black_box_module_is_in_a_row(self) -> None:
        forgotten = [it for it in TESTS if not is_within(it, MAPPED)]
        self.assertEqual(forgotten, [], "add them to map.toml")

    def test_the_map_names_only_what_exists(self) -> None:
        gone = [row for row in ROWS if not (ROOT / row).is_dir() and not any(ROOT.glob(f"{row}.*"))]
        gone += [module for module in MAPPED if not tests_in([module])]
        self.assertEqual(gone, [], "remove them from map.toml")

    def test_few_tests_are_ignored(self) -> None:
        self.assertLessEqual(len(CASES) - TESTS.total(), IGNORED_MAX)

    def test_no_row_has_too_many_tests(self) -> None:
        large = [row for row, modules in ROWS.items() if tests_in(modules) > ROW_TESTS_MAX]
        self.assertEqual(large, [], "split these rows of map.toml")
