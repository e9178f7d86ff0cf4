"""Runs the check of the layout on workspaces of two crates."""

import tempfile
import unittest
from pathlib import Path

import layout


def check(user: str, used: str, table: str = "dependencies", page: str = "`a`, `b`: `a/lib.rs`") -> list[str]:
    """The crate `a` in the group `user` depends on the crate `b` in the group `used`."""
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory).resolve()
        (root / "Cargo.toml").write_text('[workspace]\nmembers = ["src/*/*"]\n')
        (root / "ARCHITECTURE.md").write_text(page)
        for group, name, more in [(user, "a", f'[{table}]\nb.path = "../../{used}/b"\n'), (used, "b", "")]:
            crate = root / "src" / group / name
            crate.mkdir(parents=True)
            (crate / "lib.rs").touch()
            (crate / "Cargo.toml").write_text(f'[package]\nname = "{name}"\n[lib]\npath = "lib.rs"\n{more}')
        return layout.errors(root)


class Layout(unittest.TestCase):
    def test_arrows_may_point_down_or_stay_in_a_group(self) -> None:
        self.assertEqual(check("app", "base"), [])
        self.assertEqual(check("worker", "worker"), [])

    def test_other_arrows_fail(self) -> None:
        for user, used in [("base", "model"), ("worker", "control"), ("addons", "control"), ("control", "worker")]:
            self.assertEqual(check(user, used), [f"src/{user}/a may not use src/{used}/b"])

    def test_only_tests_may_point_up(self) -> None:
        self.assertEqual(check("base", "app", "dev-dependencies"), [])
        for table in ["build-dependencies", "target.'cfg(unix)'.dependencies"]:
            self.assertEqual(check("base", "app", table), ["src/base/a may not use src/app/b"])

    def test_a_new_group_needs_a_place(self) -> None:
        self.assertEqual(check("misc", "base"), ["src/misc/a is in no known group"])

    def test_an_outdated_map_fails(self) -> None:
        self.assertEqual(
            check("app", "base", page="`a`: `a/gone.rs`"),
            ["ARCHITECTURE.md does not list b", "ARCHITECTURE.md: a/gone.rs does not exist"],
        )


if __name__ == "__main__":
    unittest.main()
