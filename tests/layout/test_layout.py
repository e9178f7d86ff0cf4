"""Runs the check of the layout on small workspaces."""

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

    def test_the_client_reaches_no_crate_of_a_node(self) -> None:
        def errors(last: str) -> list[str]:
            between = Path("src/operations/a")
            crates = [layout.Crate(layout.CLIENT, [between]), layout.Crate(between, [Path(last)])]
            return list(layout.client_errors(crates))

        self.assertEqual(errors("src/model/b"), [])
        for group in layout.NODE_GROUPS:
            self.assertEqual(errors(f"src/{group}/b"), [f"the client may not use src/{group}/b: verbs > a > b"])

    def test_a_new_group_needs_a_place(self) -> None:
        self.assertEqual(check("misc", "base"), ["src/misc/a is in no known group"])

    def test_an_outdated_map_fails(self) -> None:
        self.assertEqual(
            check("app", "base", page="`a`: `a/gone.rs`"),
            ["ARCHITECTURE.md does not list b", "ARCHITECTURE.md: a/gone.rs does not exist"],
        )


def check_modules(b: str, name: str = "mesh", lib: str = "") -> list[str]:
    """The module `a` of a crate imports `b`, whose file `b/inner.rs` has the given text."""
    files = {
        "Cargo.toml": f'[package]\nname = "{name}"\n[lib]\npath = "lib.rs"\n',
        "lib.rs": f"mod a;\nmod b;\npub use a::{{A, Other as Renamed}};\npub use std::fmt::Debug;\n{lib}",
        "a.rs": "use crate::b::B;",
        "b/mod.rs": "mod inner;\n#[cfg(test)]\nmod tests;",
        "b/inner.rs": b,
        "b/tests.rs": "use crate::a::A;",
    }
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory).resolve()
        (root / "Cargo.toml").write_text('[workspace]\nmembers = ["src/*/*"]\n')
        (root / "ARCHITECTURE.md").write_text(f"`{name}`")
        crate = root / "src/cluster" / name
        (crate / "b").mkdir(parents=True)
        for file, text in files.items():
            (crate / file).write_text(text)
        return layout.errors(root)


class Cycles(unittest.TestCase):
    def test_every_form_of_an_import_counts(self) -> None:
        for text in [
            "\nuse crate::a::A;",
            "\nuse super::super::a;",
            "use crate::{b::{B, C},\n a::*};",
            "\nuse crate::A;",
            "\nuse crate::{Debug, Renamed};",
            'fn f() { let _ = (\'"\', "//");\n crate::a::f::<u8>() }',
            "mod deep {\n use super::super::super::A; }",
            "#[cfg(test)] use std::{fmt, io};\nuse crate::a;",
            "struct S { #[cfg(test)] x: u8,\n y: crate::A }",
        ]:
            cycle = "a -> b (a.rs:1), b -> a (b/inner.rs:2)"
            self.assertEqual(check_modules(text), [f"src/cluster/mesh has a cycle: {cycle}"], text)

    def test_comments_texts_and_tests_do_not_count(self) -> None:
        for text in [
            "/// [`crate::a`]\n/* crate::a */",
            'const S: [&str; 2] = ["crate::a", r#"" crate::a"#];',
            "#[cfg(test)]\nmod tests { fn f() {} use crate::a; }",
            "#[cfg(test)]\nfn f<T, U>() { crate::a::f() }",
            "use super::a; use crate::Debug; pub(crate) fn f() {}",
            "mod deep { use super::super::a; }",
        ]:
            self.assertEqual(check_modules(text), [], text)

    def test_a_module_may_not_need_an_item_of_the_root(self) -> None:
        errors = check_modules("use crate::Shared;", lib="pub struct Shared(A);")
        self.assertIn("b -> lib.rs (b/inner.rs:1)", errors[0])

    def test_other_crates_may_have_cycles(self) -> None:
        self.assertEqual(check_modules("use crate::a;", name="small"), [])


if __name__ == "__main__":
    unittest.main()
