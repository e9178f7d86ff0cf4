"""Finds the differences between two outcomes, and the reason for each."""

import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum

from cases import NAMESAKE_GROUP, Case
from runtimes import Outcome

START = time.time()
STANDARD_DEVICES = {"103", "105", "107", "108", "109", "500"}
# The image's user, a property, and its values with containerd and with Coracle.
ACCOUNT_DIFFERENCES = {
    ("homeless", "HOME", "=", "=/"),
    ("short", "HOME", "=", "=/"),
    ("web:", "gid", "0", "34"),
    ("web:", "groups", "0,50,", "34,50,"),
    (":50", "groups", "50,", "10,50,"),
    ("7:8", "groups", "52,", "8,"),
}
# containerd's words for the flaws that Coracle tolerates.
TOLERATED = re.compile(
    "unhandled tar header type|whiteout file .* file exists|lstat .* not a directory|too many links"
    "|Cwd must be an absolute path",
    re.DOTALL,
)


class Reason(Enum):
    """The rows of docs/reference/workloads.md#differences-from-containerd."""

    DEVICE = "devices are omitted"
    LABEL = "security labels are omitted"
    ESCAPE = "a path above the root is refused"
    WHITEOUT = "a whiteout also applies below a new directory"
    ACCOUNTS = "unusual users and groups"
    TOLERANCE = "only containerd refuses a flaw"
    CAPABILITY = "a hard link keeps capabilities"


@dataclass
class Difference:
    text: str
    reason: Reason | None


def compare(case: Case, theirs: Outcome, ours: Outcome) -> Iterator[Difference]:
    if theirs.refusal and ours.refusal:
        return
    if theirs.refusal:
        has_empty_part = case.user in ("911:", "web:", ":50") and re.search(
            "no (users|groups) found|/etc/(passwd|group)", theirs.refusal
        )
        reason = Reason.TOLERANCE if has_empty_part or TOLERATED.search(theirs.refusal) else None
        yield Difference(f"only containerd refuses: {theirs.refusal}", reason)
        return
    if ours.refusal:
        is_escape = "path above the root" in case.writers and "leaves the layer" in ours.refusal
        yield Difference(f"only Coracle refuses: {ours.refusal}", Reason.ESCAPE if is_escape else None)
        return

    for subject, name in sorted(theirs.facts.keys() | ours.facts.keys()):
        expected, found = theirs.facts.get((subject, name)), ours.facts.get((subject, name))
        if expected != found and comes_from_image(subject, name, expected):
            text = f"{subject} {name}: containerd has {expected}, Coracle {found}"
            yield Difference(text, explain(case, subject, name, theirs, ours))


def comes_from_image(subject: str, name: str, value: str | None) -> bool:
    if subject == "env":
        return name != "HOSTNAME" and not name.startswith("KUBERNETES_")
    # A directory without an entry has the time of its creation.
    return not (name == "time" and value and START <= float(value) <= time.time())


def explain(case: Case, subject: str, name: str, theirs: Outcome, ours: Outcome) -> Reason | None:
    is_missing = (subject, name) not in ours.facts
    if is_missing and theirs.facts.get((subject, "device")) not in {None, *STANDARD_DEVICES}:
        return Reason.DEVICE
    if is_missing and name == "security.label":
        return Reason.LABEL
    if is_missing and subject == "/odd/file" and "whiteout, then directory" in case.writers:
        return Reason.WHITEOUT
    if subject in ("process", "env"):
        is_unusual = is_unusual_account(
            case, name, theirs.facts.get((subject, name), ""), ours.facts.get((subject, name), "")
        )
        return Reason.ACCOUNTS if is_unusual else None
    if (
        name == "security.capability"
        and (subject, name) not in theirs.facts
        and theirs.facts.get((subject, "links"), "1") != "1"
    ):
        return Reason.CAPABILITY
    return None


def is_unusual_account(case: Case, name: str, expected: str, found: str) -> bool:
    found = found.replace(f"{NAMESAKE_GROUP},", "") if name == "groups" else found
    return found == expected != "" or (case.user, name, expected, found) in ACCOUNT_DIFFERENCES
