#!/usr/bin/env python3
"""Prints the functions that processes of one x86-64 program enter while a command runs.

    trace.py PID[,PID...] COMMAND...

Each function gets a breakpoint, which is removed at its first hit. Sampling would miss the short ones.
"""

import ctypes
import os
import signal
import subprocess
import sys
import time

# ptrace(2)
PEEKUSER, POKEUSER, CONT, DETACH, SEIZE = 3, 6, 7, 17, 0x4206
FOLLOW_FORK_VFORK_CLONE_EXEC = 0x1E
EVENT_EXEC = 4
WAIT_FOR_THREADS = 0x40000000
RIP_OFFSET = 128
BREAKPOINT = 0xCC

ptrace = ctypes.CDLL(None).ptrace
ptrace.argtypes, ptrace.restype = [ctypes.c_long] * 4, ctypes.c_long


def read(pid: int, address: int, length: int) -> bytes:
    with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
        return os.pread(memory.fileno(), length, address)


def write(pid: int, address: int, data: bytes | bytearray) -> None:
    with open(f"/proc/{pid}/mem", "r+b", buffering=0) as memory:
        os.pwrite(memory.fileno(), data, address)


class Tracer:
    def __init__(self, pids: list[int]) -> None:
        self.pids = pids
        symbols = subprocess.check_output(["nm", "--defined-only", "--no-sort", f"/proc/{pids[0]}/exe"], text=True)
        self.names: dict[int, list[str]] = {}
        for address, kind, name in map(str.split, symbols.splitlines()):
            # Only Rust's: the C library runs with SIGTRAP blocked at times, and its functions share their sections.
            if kind in "tTW" and name.startswith("_R"):
                self.names.setdefault(int(address, 16), []).append(name)
        self.start = min(self.names)
        self.code = read(pids[0], self.start, max(self.names) + 1 - self.start)
        self.armed = bytearray(self.code)
        for function in self.names:
            self.armed[function - self.start] = BREAKPOINT
        self.entered: set[int] = set()
        for pid in pids:
            if ptrace(SEIZE, pid, 0, FOLLOW_FORK_VFORK_CLONE_EXEC):
                sys.exit(f"cannot trace {pid}")
            # A thread may begin during the first round.
            for _ in range(2):
                for thread in os.listdir(f"/proc/{pid}/task"):
                    ptrace(SEIZE, int(thread), 0, FOLLOW_FORK_VFORK_CLONE_EXEC)

    def arm(self) -> None:
        """Sets the breakpoints, also after a node has unmapped its code."""
        last = max(self.names.keys() - self.entered)
        for pid in self.pids:
            if read(pid, last, 1)[0] != BREAKPOINT:
                write(pid, self.start, self.armed)

    def disarm(self) -> None:
        for pid in self.pids:
            write(pid, self.start, self.code)

    def resume(self, thread: int, status: int) -> None:
        event, number = status >> 16, os.WSTOPSIG(status)
        if not event and number == signal.SIGTRAP:
            address = ptrace(PEEKUSER, thread, RIP_OFFSET, 0) - 1
            offset = address - self.start
            self.entered.add(address)
            self.armed[offset] = self.code[offset]
            write(thread, address, self.code[offset : offset + 1])
            ptrace(POKEUSER, thread, RIP_OFFSET, address)
        ptrace(DETACH if event == EVENT_EXEC else CONT, thread, 0, 0 if event or number == signal.SIGTRAP else number)

    def follow(self, seconds: float, command: int) -> int | None:
        """Returns the command's status if it has ended."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            thread, status = os.waitpid(-1, os.WNOHANG | WAIT_FOR_THREADS)
            if thread == command:
                return status
            if not thread:
                signal.sigtimedwait([signal.SIGCHLD], left)
            elif os.WIFSTOPPED(status):
                self.resume(thread, status)
        return None


def main() -> None:
    tracer = Tracer([int(pid) for pid in sys.argv[1].split(",")])
    tracer.arm()
    command = subprocess.Popen(sys.argv[2:], stdout=sys.stderr)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
    while (status := tracer.follow(1, command.pid)) is None:
        tracer.arm()
    tracer.disarm()
    # Threads may still stand at a breakpoint.
    tracer.follow(1, command.pid)
    print("\n".join(name for address in tracer.entered for name in tracer.names[address]))
    sys.exit(os.waitstatus_to_exitcode(status))


if __name__ == "__main__":
    main()
