"""Reads problem codes and annotations from the doc comments of the Rust sources.

/// The text for the manual.
/// - Section: the block of the page that gets the row
/// - Fix: a column, whose text may go on
///   in the next line.
///
/// Other paragraphs stay out of the manual.
"""

import re
from pathlib import Path

from pages import GenerationError, Row, Table

Sources = dict[Path, str]

CODE_ENUM = re.compile(r"codes! \{\n(?: *///.*\n)* *\w*Code:\n((?:.*\n)*?)\}")
VARIANT = re.compile(r"^ *(\w+),", re.MULTILINE)
OWN_NAME = re.compile(r'const \w+: &str =\s+"(coracle\.(?:dev|io)/[^"]*)"')

INGRESS_SECTION = re.compile(r"/// # Annotations: (.+)\n((?: */// .*\n)+)")
INGRESS_READ = re.compile(r'\.(?:nginx|traefik)\(\s*"([^"]+)"')
# Some names reach the reader through a variable, so each literal of this form counts as an annotation.
INGRESS_LITERAL = re.compile(r'"([a-z]+(?:[-.][a-z0-9]+)+)"')
# These are values, headers and refused annotations.
OTHER_LITERALS = {
    "auth-file",
    "auth-map",
    "configuration-snippet",
    "path-rewrite",
    "rate-limit",
    "router.middlewares",
    "server-snippet",
    "ssl-passthrough",
    "x-auth-request-redirect",
}


def list_items(comment: str) -> list[str]:
    """The text before the list, and then each item, without line breaks."""
    text = re.sub(r"^ */// ?", "", comment, flags=re.MULTILINE)
    first_paragraph = text.partition("\n\n")[0]
    return [" ".join(item.split()) for item in re.split(r"^- ", first_paragraph, flags=re.MULTILINE)]


def documented_fields(file: Path, item: re.Match[str], labels: list[str]) -> dict[str, str]:
    """Parses the comment above an item. The text before the list gets the label `Text`."""
    lines_above = item.string[: item.start()].split("\n")[:-1]
    comment = ""
    while lines_above and lines_above[-1].lstrip().startswith("///"):
        comment = f"{lines_above.pop()}\n{comment}"

    text, *entries = list_items(comment)
    fields = {label: value for label, _, value in (entry.partition(": ") for entry in entries)}
    if not text or list(fields) != labels or not all(fields.values()):
        form = "".join(f"\n/// - {label}: ..." for label in labels)
        raise GenerationError(f"{file}: {item[1]} needs a doc comment of this form:\n/// Text.{form}")
    return {"Text": text, **fields}


def problem_codes(sources: Sources) -> Table:
    rows: dict[str, Row] = {}
    for file, source in sources.items():
        for variant in VARIANT.finditer("".join(CODE_ENUM.findall(source))):
            code = variant[1]
            if code in rows:
                raise GenerationError(f"{file}: the code {code} is declared twice")
            fields = documented_fields(file, variant, ["Severity", "Fix", "Section"])
            rows[code] = Row(fields["Section"], [f"`{code}`", fields["Severity"], fields["Text"], fields["Fix"]])
    return Table("codes", ["Code", "Severity", "Cause", "Fix"], [rows[code] for code in sorted(rows)])


def annotations(sources: Sources) -> Table:
    rows = []
    for file, source in sources.items():
        for constant in OWN_NAME.finditer(source):
            name = constant[1] + ("NAME" if constant[1].endswith("/") else "")
            fields = documented_fields(file, constant, ["On", "Set by", "Section"])
            rows.append(Row(fields["Section"], [f"`{name}`", fields["On"], fields["Set by"], fields["Text"]]))
    return Table("names", ["Name", "On", "Who may set it", "Meaning"], sorted(rows, key=lambda row: row.cells))


def ingress_annotations(sources: Sources) -> Table:
    """These have no constants. The function that reads them lists them under `# Annotations: SECTION`."""
    readers = "".join(source for source in sources.values() if ".nginx(" in source or ".traefik(" in source)
    rows = []
    for section, comment in INGRESS_SECTION.findall(readers):
        for entry in list_items(comment)[1:]:
            names, _, text = entry.partition(": ")
            if not text:
                raise GenerationError(f"the ingress annotation {names} has no text")
            rows.append(Row(section, [names, text]))

    documented = {name.strip("`") for row in rows for name in row.cells[0].split(", ")}
    read = set(INGRESS_READ.findall(readers)) | (set(INGRESS_LITERAL.findall(readers)) - OTHER_LITERALS)
    if missing := sorted(read - documented):
        raise GenerationError(f"list {missing} under `/// # Annotations: SECTION` on the function that reads them")
    # The code forms the name of a redirect's status code from that of the redirect.
    if unread := sorted(name for name in documented - read if name.removesuffix("-code") not in read):
        raise GenerationError(f"doc comments list the ingress annotations {unread}, which no code reads")
    return Table("annotations", ["Annotation", "Meaning"], rows)
