"""The plan of one round of the storm, written as FAULT:TARGET:SECONDS,…"""

import random
from dataclasses import dataclass

# These need a quorum, so they begin first and end last.
OPERATIONS = ["replace", "drain", "rollout"]
BOARD_FAULTS = ["kill", "power", "blackout", "freeze", "fill", "damage"]
NETWORK_FAULTS = ["isolate", "deaf", "mute", "split", "readdress", "renumber"]
SPEED_FAULTS = ["busy", "all-busy", "worn"]
CLOCK_FAULTS = ["jump", "glitch"]
KINDS = OPERATIONS + BOARD_FAULTS + NETWORK_FAULTS + SPEED_FAULTS + CLOCK_FAULTS

TARGETS = ["leader", "leader", "writer", "writer", "copy", "node1", "node2", "node3", "node4"]
OFFSETS = [sign + size for sign in "+-" for size in ["3m", "20m", "2h", "26h", "40d", "430d", "3y", "8y"]]


@dataclass(frozen=True)
class Step:
    kind: str
    target: str
    seconds: int  # Until the next fault begins, or all end.


@dataclass(frozen=True)
class Plan:
    steps: list[Step]

    def __str__(self) -> str:
        return ",".join(f"{step.kind}:{step.target}:{step.seconds}" for step in self.steps)

    def missed_targets(self) -> list[str]:
        """The targets that are away for long enough, while `coracle status` can answer."""
        if self.steps[-1].seconds < 20 or any(step.kind == "freeze" for step in self.steps):
            return []
        return [step.target for step in self.steps if step.kind in {"power", "isolate", "deaf", "mute"}]


def parse(text: str) -> Plan:
    steps = []
    for step in text.split(","):
        kind, target, seconds = step.split(":")
        if kind not in KINDS or target not in TARGETS:
            raise ValueError(step)
        steps.append(Step(kind, target, int(seconds)))
    return Plan(steps)


def draw(rng: random.Random, faults: list[str]) -> Plan:
    """Two or three faults, of which at most one destroys data."""
    kinds = rng.sample(OPERATIONS, rng.choice([0, 1]))
    allowed = [kind for kind in faults if kind != "damage" or "replace" not in kinds]
    kinds += rng.sample(allowed, rng.choice([2, 3, 3]) - len(kinds))

    pauses = [rng.choice([0, 1, 3, 9, 12]) for _ in kinds[1:]] + [rng.choice([2, 10, 20, 45])]
    return Plan([Step(kind, rng.choice(TARGETS), pause) for kind, pause in zip(kinds, pauses, strict=True)])
