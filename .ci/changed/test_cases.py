"""Checks that the nightly finds each ignored test, and that a covered one still has its cover."""

import unittest

from cases import CASES, SOURCES, cases_in
from selection import ROOT


def exists(cover: str) -> bool:
    if "::" in cover:
        return any(case.name.startswith(cover) and not case.is_ignored for case in CASES)
    return (ROOT / cover).is_file()


class Cases(unittest.TestCase):
    def test_an_ignored_test_is_long_unless_it_names_a_cover(self) -> None:
        for attributes, expected in [
            ("#[must_use]", []),
            ("#[test]", [(False, [])]),
            ("#[ignore]\n#[tokio::test]", [(True, [])]),
            ('#[test]\n#[ignore = "takes a minute"]', [(True, [])]),
            ('#[test]\n#[ignore = "covered by a.rs and b::c"]', [(False, ["a.rs", "b::c"])]),
        ]:
            found = cases_in("m", f"{attributes}\nfn f() {{}}")
            self.assertEqual([(it.is_long, it.covered_by) for it in found], expected, attributes)

    def test_each_ignored_test_is_found(self) -> None:
        for module, source in SOURCES.items():
            found = sum(case.is_ignored for case in cases_in(module, source))
            self.assertEqual(found, source.count("#[ignore"), f"{module}: use one line for each")

    def test_each_cover_exists_and_is_not_ignored(self) -> None:
        gone = [(case.name, it) for case in CASES for it in case.covered_by if not exists(it)]
        self.assertEqual(gone, [], "name another cover, or remove #[ignore]")
