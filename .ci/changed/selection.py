"""Reads changed paths, and prints the `crates` or the black-box `modules` to test for them."""

import pathlib
import sys
import tomllib

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parent.parent
BLACK_BOX = "tests/tests/black_box/"
MAP = tomllib.loads((HERE / "map.toml").read_text())
ROWS: dict[str, list[str]] = {path: modules.split() for path, modules in MAP["paths"].items()}
MEMBERS: list[str] = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]
CRATES = [member for member in MEMBERS if member != "tests/features"]


def module_of(path: str) -> str:
    return path.removeprefix(BLACK_BOX).removesuffix(".rs").replace("/", "::")


def modules_for(path: str) -> list[str]:
    if path.startswith(BLACK_BOX):
        # Its siblings may use the file.
        return [module_of(path).partition("::")[0]]
    rows = [row for row in ROWS if path.startswith((f"{row}/", f"{row}."))]
    return ROWS[max(rows, key=len)] if rows else []


def crates_for(path: str) -> list[str]:
    """The crate `tests` is always tested."""
    folders = [crate for crate in CRATES if crate != "tests"]
    if path in ("docs/flags.md", "docs/thanos-flags.md"):
        return ["config"]
    if path.partition("/")[0] not in ("Cargo.toml", "Cargo.lock", ".cargo"):
        # The innermost crate.
        folders = sorted(crate for crate in folders if path.startswith(f"{crate}/"))[-1:]
    return [folder.rpartition("/")[2] for folder in folders]


if __name__ == "__main__":
    select = {"crates": crates_for, "modules": modules_for}[sys.argv[1]]
    print(*sorted({name for path in sys.stdin.read().splitlines() for name in select(path)}))
