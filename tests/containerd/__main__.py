"""Compares what containerd and Coracle make of generated images. Needs root; see docs/develop/testing.md."""

import argparse
import sys
from collections import Counter
from contextlib import ExitStack
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent / "../rig"))

import cases
import runner
from checks import log, require, shell
from differences import compare
from lab import Lab
from registry import Registry
from runtimes import Containerd, Coracle, Outcome

PODS_AT_ONCE = 10
PRINTED_DIFFERENCES_MAX = 5
UNEXPLAINED = "differ for no listed reason"
BOTH_RUN = "run on both"


def judge(lab: Lab, case: cases.Case, theirs: Outcome, ours: Outcome) -> set[str]:
    """Returns the lines of the summary for which the case counts. Keeps the layers of a failed one."""
    differences = list(compare(case, theirs, ours))
    log.info("%s: refusals %r and %r; %s", case.name, theirs.refusal, ours.refusal, differences)

    if unexplained := [difference.text for difference in differences if difference.reason is None]:
        print(case.name, case.writers, case.config, case.container)
        for text in unexplained[:PRINTED_DIFFERENCES_MAX]:
            print(f"  {text}")
        for number, layer in enumerate(case.layers):
            (lab.logs / f"{case.name}-{number}.tar").write_bytes(layer)

    lines = {f"differ: {each.reason.value}" if each.reason else UNEXPLAINED for each in differences}
    if not theirs.refusal and not ours.refusal:
        return {BOTH_RUN} | (lines or {"are equal"})
    return lines or {"are refused by both"}


def run(lab: Lab, seeds: range) -> bool:
    print(shell("containerd --version").strip())
    registry = Registry(lab)
    base = cases.probe_layer(lab.work)
    pause_image = registry.publish_layers("pause", [base], 0, {"Cmd": [cases.PROBE, "pause"]})

    summary: Counter[str] = Counter()
    with ExitStack() as cleanup:
        containerd = Containerd(lab, cleanup, pause_image)
        coracle = Coracle(lab, cleanup)

        for first in range(0, len(seeds), PODS_AT_ONCE):
            # The lab's tmpfs lacks some extended attributes before Linux 6.6.
            batch = [cases.generate(seed, base, lab.logs) for seed in seeds[first : first + PODS_AT_ONCE]]
            for case in batch:
                case.container["image"] = registry.publish_layers(case.name, case.layers, 0, case.config)
                coracle.start(case)
            for case, theirs in [(case, containerd.outcome(case)) for case in batch]:
                summary.update(judge(lab, case, theirs, coracle.outcome(case)))

    print(f"Of {len(seeds)} images:")
    for line, count in summary.most_common():
        print(f"{count:5} {line}")
    require(summary[BOTH_RUN] >= len(seeds) // 2, "too few images have run for a comparison")
    return UNEXPLAINED not in summary


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/containerd", description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--seed", type=int, default=0, help="that of the first image (default: 0)")
    parser.add_argument("--images", type=int, default=300, help="their number (default: 300)")
    parser.add_argument("--logs", type=Path, help="the directory for logs (default: a new one in /tmp)")
    arguments = parser.parse_args()

    seeds = range(arguments.seed, arguments.seed + arguments.images)
    return runner.run_in_lab("containerd", arguments.binary, arguments.logs, partial(run, seeds=seeds))


if __name__ == "__main__":
    sys.exit(main())
