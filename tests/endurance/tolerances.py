"""By how much each figure of the census may grow, for all four boards together. The others must not grow at all."""

MIB = 1024

AFTER_OPERATIONS = {
    # Probes go on during the census.
    "processes": 2,
    "threads": 8,
    "descriptors": 16,
    "run: files": 12,
    # Logs grow until they are rotated, counters get more digits, and the history fills in its first day.
    "run: KiB": 256,
    "data: files": 8,
    "data: KiB": 1 * MIB,
    "objects: KiB": 16,
    # Raft's log and sled's file fill and shrink in cycles.
    "store: files": 24,
    "store: KiB": 48 * MIB,
    # Heaps and slabs fragment.
    "anonymous KiB: nodes": 12 * MIB,
    "anonymous KiB: others": 1 * MIB,
    "kernel KiB": 4 * MIB,
}

# Each attach adds a line to a log that is not rotated yet.
AFTER_TWICE_THE_OPERATIONS = AFTER_OPERATIONS | {"run: KiB": 2 * AFTER_OPERATIONS["run: KiB"]}

# The first tenth of a short run does not fill the nodes' caches.
AFTER_FEW_OPERATIONS = AFTER_OPERATIONS | {"anonymous KiB: nodes": 32 * MIB}

AFTER_FAULTS = AFTER_OPERATIONS | {
    # Any node may have just started at the first census, and the storm's profile has larger caches and logs.
    "anonymous KiB: nodes": 48 * MIB,
    "anonymous KiB: others": 3 * MIB,
    "store: KiB": 128 * MIB,
    # A container keeps the files of its previous run, and the workload's rows grow.
    "run: files": 32,
    "run: KiB": 1 * MIB,
    "data: files": 32,
    "data: KiB": 4 * MIB,
    # A former writer keeps its volume's device, and removed nodes are recorded.
    "mounts": 2,
    "objects": 4,
    # Services' rules depend on where their pods are.
    "rules and set elements": 16,
}
