#!/usr/bin/env python3
"""Prints the licence notices of everything that is linked into a binary. Fails if one is missing.

    cross/notices.py TARGET BINARY [PACKAGE]

Run it in the checkout, and with the tools, that have built the binary.
"""

import html
import os
import re
import subprocess
import sys
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parent.parent
NOTICE_FILE = re.compile(r"licen[cs]e|unlicense|copying|copyright|notice", re.IGNORECASE)
SOURCE_SUFFIXES = {".rs", ".yml", ".py", ".sh"}
# Licences whose standard text stands in for a file that a crate lacks.
STANDARD_LICENCES = {"Apache-2.0", "MIT"}
HEADER = """Third-party software in Coracle

Coracle's programs are linked with the components below, or with a part of them. Each names its licence texts by number;
the texts follow the list. `cargo vendor` in Coracle's source gets the source code of all crates, including those under
the MPL, which are unchanged. For 32-bit ARM, libcontainer is changed by cross/libcontainer-32-bit.patch.
"""


class Texts:
    """Numbers the licence texts, so that equal ones are printed once."""

    def __init__(self) -> None:
        self.numbers: dict[str, int] = {}
        self.texts: list[str] = []

    def refer(self, text: str) -> str:
        words = " ".join(text.split())
        if words not in self.numbers:
            self.texts.append(text.strip("\n"))
            self.numbers[words] = len(self.texts)
        return f"[text {self.numbers[words]}]"

    def print_files(self, directory: Path, *names: str) -> None:
        for name in names:
            print(f"{name}: {self.refer((directory / name).read_text('utf-8', 'replace'))}")


def output(*command: str) -> str:
    return subprocess.run(command, cwd=CHECKOUT, check=True, stdout=subprocess.PIPE, text=True).stdout


def find(directory: Path, pattern: str) -> Path:
    found = sorted(directory.glob(pattern))
    if not found:
        sys.exit(f"notices: there is no {directory / pattern}; build the binary with cross/build.sh")
    return found[-1]


def is_notice(path: Path) -> bool:
    is_named = NOTICE_FILE.match(path.name) is not None or path.parent.name.lower() == "licenses"
    return is_named and path.suffix not in SOURCE_SUFFIXES and path.is_file()


def print_crates(texts: Texts, target: str, packages: list[str], sysroot: Path) -> None:
    # Without --package, cargo selects the same features as for cross/build.sh.
    options = ["--locked", "--edges=normal,no-proc-macro", "--prefix=none", "--format={p}|{l}|{r}|", "--color=never"]
    options += [f"--package={package}" for package in packages]
    tree = output("cargo", "tree", f"--target={target}", *options)
    crates = {line.rpartition("|")[0] for line in tree.splitlines() if line and f" ({CHECKOUT}" not in line}
    cargo_home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))

    for crate in sorted(crates):
        package, licence, repository = crate.split("|")
        directory = find(cargo_home, f"registry/src/*/{package.replace(' v', '-')}")
        print(f"\n== {package}\nLicence: {licence or 'see its text'}")
        if repository:
            print(f"Source: {repository}")

        # Subdirectories have the notices of code from elsewhere, such as the C in ring.
        files = sorted(str(path.relative_to(directory)) for path in directory.rglob("*") if is_notice(path))
        texts.print_files(directory, *files)
        if all("/" in file for file in files):
            print_standard_licence(texts, directory, licence, sysroot)


def print_standard_licence(texts: Texts, crate: Path, licence: str, sysroot: Path) -> None:
    choices = STANDARD_LICENCES.intersection(re.split(r" OR | ?/ ?", licence))
    if not choices or " AND " in licence:
        sys.exit(f"notices: {crate} has no licence file, and there is no standard text for {licence!r}")

    authors = re.search(r"^authors = \[(.*?)\]$", (crate / "Cargo.toml").read_text("utf-8"), re.MULTILINE | re.DOTALL)
    names = re.findall(r'"(.*?)"', authors[1]) if authors else []
    print(f"The crate has no licence file. Authors: {', '.join(names) or 'not named'}")
    texts.print_files(sysroot / "share/doc/rust/licenses", f"{min(choices)}.txt")


def print_rust(texts: Texts, sysroot: Path) -> None:
    print("\n== Rust's standard library")
    documents = sysroot / "share/doc/rust"
    texts.print_files(documents / "licenses", "Apache-2.0.txt", "MIT.txt", "Unicode-3.0.txt", "LLVM-exception.txt")

    page = (documents / "COPYRIGHT-library.html").read_text("utf-8")
    page = re.sub(r"<pre>(.*?)</pre>", lambda block: texts.refer(html.unescape(block[1])), page, flags=re.DOTALL)
    lines = html.unescape(re.sub(r"<[^>]*>", "", page)).splitlines()
    print("\n".join(line.strip() for line in lines if line.strip()))


def print_runtime(texts: Texts, binary: Path, sysroot: Path) -> None:
    # Tests package the binary of a plain `cargo build`.
    if b"GLIBC_TUNABLES" in binary.read_bytes():
        print("\n== glibc and GCC's runtime")
        texts.print_files(Path("/usr/share/doc"), "libc6/copyright", "libgcc-s1/copyright")
        return

    print("\n== Rust's compiler-builtins")
    texts.print_files(sysroot / "lib/rustlib/src/rust/library/compiler-builtins", "LICENSE.txt", "libm/LICENSE.txt")

    tools = Path(os.environ.get("CORACLE_CROSS_TOOLS", CHECKOUT / "target/cross-tools"))
    zig = find(tools, "lib/python*/site-packages/ziglang")
    parts = {"musl": "lib/libc/musl/COPYRIGHT", "libunwind": "lib/libunwind/LICENSE.TXT", "Zig's runtime": "LICENSE"}
    for name, file in parts.items():
        print(f"\n== {name}")
        texts.print_files(zig, file)


def main() -> None:
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    sysroot = Path(output("rustc", "--print", "sysroot").strip())
    licences = sysroot / "share/doc/rust/licenses"
    if not licences.is_dir():
        sys.exit(f"notices: this Rust toolchain has no licence texts in {licences}; install it with rustup")

    texts = Texts()
    print(HEADER, end="")
    print_crates(texts, sys.argv[1], sys.argv[3:], sysroot)
    # On macOS and Windows, the runtime is the system's.
    if "-linux-" in sys.argv[1]:
        print_runtime(texts, Path(sys.argv[2]), sysroot)
    print_rust(texts, sysroot)
    for number, text in enumerate(texts.texts, 1):
        print(f"\n-------- text {number} --------\n\n{text}")


if __name__ == "__main__":
    main()
