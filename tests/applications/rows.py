"""Commits numbered rows to SQLite or PostgreSQL in /data, and notes each acknowledged one in /notes, off the volume.

At its start it checks the database, and that no noted row is missing. What it finds goes to /notes/faults.
"""

import os
import sqlite3
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import psycopg2

KIND, NODE = sys.argv[1:]
PROGRAMS = "/usr/lib/postgresql/15/bin"
# Enough to split pages and to fill logs. Old rows are deleted, so that space is used again.
ROW_BYTES, ROWS_KEPT = 1000, 5000
IS_EMULATED = Path("/notes/console").exists()


def note(name: str, text: str) -> None:
    with Path("/notes", name).open("a") as file:
        file.write(f"{text}\n")
    # An emulated board forgets its notes with its power.
    if IS_EMULATED:
        Path("/notes/console").write_text(f"{name} {text}\n")


def open_sqlite() -> tuple[Any, str]:
    database = sqlite3.connect("/data/rows.db")
    # By default a commit does not sync the deletion of its journal, so a power cut may undo it.
    database.execute("pragma synchronous = extra")
    return database, database.execute("pragma integrity_check").fetchone()[0]


def open_postgres() -> tuple[Any, str]:
    if not Path("/data/postgres").exists():
        subprocess.run(
            "rm -rf /data/new && initdb --data-checksums /data/new && mv /data/new /data/postgres",
            shell=True,
            check=True,
        )
    # Its process number may be in use in this container.
    Path("/data/postgres/postmaster.pid").unlink(missing_ok=True)
    options = "-k /tmp -c listen_addresses= -c jit=off -c shared_buffers=16MB -c min_wal_size=32MB -c max_wal_size=64MB"
    subprocess.run(["pg_ctl", "start", "-D", "/data/postgres", "-t", "600", "-o", options], check=True)
    check = [f"{PROGRAMS}/pg_amcheck", "--host=/tmp", "--install-missing", "--heapallindexed", "postgres"]
    checked = subprocess.run(check, capture_output=True, text=True)
    verdict = "ok" if checked.returncode == 0 else checked.stdout + checked.stderr
    return psycopg2.connect(host="/tmp", dbname="postgres"), verdict


database, verdict = open_sqlite() if KIND == "sqlite" else open_postgres()
cursor = database.cursor()
cursor.execute("create table if not exists rows (number integer primary key, content text)")
cursor.execute("select coalesce(max(number), 0), count(*) from rows")
row, count = cursor.fetchone()
# A volume that was taken away fails the check too, but then it also fails this.
cursor.execute("create table if not exists starts (node text)")
cursor.execute("insert into starts values ('')")
database.commit()
with Path("/notes", KIND).open() as lines:
    noted = max((int(line.split()[1]) for line in lines), default=0)
if verdict != "ok" or row < noted or count != min(row, ROWS_KEPT):
    note(
        "faults", f"{KIND} on {NODE}: {count} rows up to {row}, but {noted} were acknowledged; its check says {verdict}"
    )
note("checks", KIND)
first_row = row
while True:
    row += 1
    cursor.execute(f"insert into rows values ({row}, '{os.urandom(ROW_BYTES // 2).hex()}')")
    cursor.execute(f"delete from rows where number = {row - ROWS_KEPT}")
    database.commit()
    note(KIND, f"{NODE} {row} {time.time():.2f}")
    # At full speed these writes take all of an emulated board, and a copy needs minutes to catch up.
    is_slow = IS_EMULATED and row > first_row + 20 and not Path("/notes/hurry").exists()
    time.sleep(2 if is_slow else 0.05)
