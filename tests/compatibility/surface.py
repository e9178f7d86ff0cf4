"""The command line of a binary, as a set of words for each verb.

--force        a flag without a value       -f:--force     a short flag or an alias, and its flag
--output=      a flag with a value          --output=wide  one of its values
ls:list        an alias, and its verb       =bash          a value of a positional argument
"""

import re
import subprocess
from pathlib import Path

from checks import require, shell

Surface = dict[str, set[str]]

# The help does not list these words, so they are tried.
UNLISTED = {
    "": ["hello"],
    "set": ["sa"],
    "delete": ["--cascade=true", "--cascade=false"],
    "apply": ["--validate=true", "--validate=false"],
    "alerts set": ["--format=json", "--format=ntfy", "--format=slack", "--format=alertmanager"],
    "up": ["--role=server", "--role=agent", "--overlay=vxlan", "--overlay=quic"],
}

# An entry of the help, with the deeper lines that continue it.
ENTRY = re.compile(r"^ {2,6}(\S.*(?:\n+ {7,}.*)*)", re.MULTILINE)
FLAG = re.compile(r"(?:(?P<short>-\w), )?(?P<name>--?[\w-]+)(?P<value> ?\[=?<|[ =]<)?")


def listed(label: str, entry: str) -> list[str]:
    """The items of `[LABEL: a, b]`."""
    return [item.strip() for items in re.findall(rf"\[{label}: ([^]]+)]", entry) for item in items.split(",")]


def aliases(entry: str) -> list[str]:
    return listed("(?:short )?alias(?:es)?", entry)


def argument_words(entry: str) -> set[str]:
    values = listed("possible values", entry) + re.findall(r"^ +- ([\w-]+)(?::|$)", entry, re.MULTILINE)
    flag = FLAG.match(entry)
    if flag is None:
        return {f"={value}" for value in values}

    name = flag["name"]
    words = {f"{name}={value}" for value in values}
    words |= {f"{other}:{name}" for other in [flag["short"], *aliases(entry)] if other}
    if flag["value"]:
        words.add(f"{name}=")
    if not flag["value"] or "[" in flag["value"]:
        words.add(name)
    return words


def accepts(binary: Path, *arguments: str) -> bool:
    return subprocess.run([binary, *arguments, "--help"], capture_output=True, check=False).returncode == 0


def of_binary(binary: Path, *verbs: str) -> Surface:
    words = {word for word in UNLISTED.get(" ".join(verbs), []) if accepts(binary, *verbs, word)}
    surface = {" ".join(["coracle", *verbs]): words}

    for section in re.split(r"\n(?=\S)", shell(f"{binary} {' '.join(verbs)} --help")):
        for entry in ENTRY.findall(section):
            name = entry.split()[0]
            if not re.match(r".*[Cc]ommands:\n", section):
                words |= argument_words(entry)
            elif name != "help":
                words |= {f"{alias}:{name}" for alias in aliases(entry)}
                surface |= of_binary(binary, *verbs, name)
    return surface


def write(file: Path, surface: Surface) -> None:
    file.write_text("".join(f"{verb}: {' '.join(sorted(words))}\n" for verb, words in sorted(surface.items())))


def read(file: Path) -> Surface:
    lines = (line.partition(": ") for line in file.read_text().splitlines())
    surface = {verb: set(words.split()) for verb, _, words in lines}
    require("coracle up" in surface, f"{file} lists no verbs")
    return surface


def require_kept(released: Surface, current: Surface) -> None:
    missing = [verb for verb in released if verb not in current]
    missing += [f"{verb} {word}" for verb in released if verb in current for word in released[verb] - current[verb]]
    require(not missing, f"gone from the command line: {'; '.join(sorted(missing))}")
