"""Tests of links.py."""

import unittest

from links import broken

# Written in two parts, so that this file names no page.
DOCS = "docs"
PAGE = {f"{DOCS}/page.md": "# A `node`'s [log](page.md)\n## Twice\n## Twice\n```sh\n# comment\n```\n"}
CASES = [
    (f"{DOCS}/a/b.md", "[x](../page.md#a-nodes-log) [x](../page.md#twice-1) [x](..)", 0),
    (f"{DOCS}/a/b.md", "[x](page.md) [x](../page.md#twice-2) [x](../page.md#comment)", 3),
    ("a.md", "# Here\n[x](#here) [x](https://example.com/a) `[x](absent)`\n```\n[x](absent)\n```", 0),
    ("a.md", '[two\nlines](#absent) ![x](a.png) <img src="b.png">\n[x]: absent.md', 4),
    ("a.rs", f"See {DOCS}/page.md#twice, and https://example.com/{DOCS}/absent.md.", 0),
    ("a.rs", f'See {DOCS}/page.md#absent, and "../{DOCS}/absent.md".', 2),
]


class Links(unittest.TestCase):
    def test_only_broken_references_are_reported(self) -> None:
        for name, text, count in CASES:
            with self.subTest(text):
                self.assertEqual(len(list(broken(PAGE | {name: text}))), count)


if __name__ == "__main__":
    unittest.main()
