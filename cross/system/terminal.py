#!/usr/bin/env python3
"""Runs a command in a terminal, and types the password whenever sudo or ssh asks for it. It accepts a new host key.

cross/system/terminal.py PASSWORD COMMAND…
"""

import os
import pty
import re
import sys

PROMPT = re.compile(rb"(\[sudo\] password for \S+|'s password): $")
HOST_KEY_QUESTION = re.compile(rb"continue connecting \(yes/no.*\)\? $")


def main() -> None:
    password, *command = sys.argv[1:]
    last_line = b""

    def read_and_answer(terminal: int) -> bytes:
        nonlocal last_line
        output = os.read(terminal, 4096)
        last_line = (last_line + output).rpartition(b"\n")[2]
        if PROMPT.search(last_line):
            os.write(terminal, f"{password}\n".encode())
            last_line = b""
        elif HOST_KEY_QUESTION.search(last_line):
            os.write(terminal, b"yes\n")
            last_line = b""
        return output

    sys.exit(os.waitstatus_to_exitcode(pty.spawn(command, read_and_answer)))


if __name__ == "__main__":
    main()
