"""Notes and uploaded files in PostgreSQL. A worker computes the files' checksums and keeps them in Redis.

gunicorn notes:app         the web application
python notes.py migrate    creates the tables
python notes.py work       the worker
"""

import hashlib
import os
import signal
import sys
import threading
import time
from contextlib import closing
from typing import Any

import psycopg2
from flask import Flask, Response, abort, request
from redis import Redis

app = Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = 8 << 20
redis = Redis.from_url(os.environ.get("REDIS_URL", "redis://redis"), decode_responses=True)


def query(statement: str, *values: object) -> list[Any]:
    """Runs a statement in a transaction of its own. Returns the first column of the result."""
    with closing(psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=5)) as db, db, db.cursor() as cursor:
        cursor.execute(statement, values)
        return [row[0] for row in cursor] if cursor.description else []


@app.get("/")
def summary() -> dict[str, object]:
    return {"version": os.environ.get("VERSION", "1"), "notes": query("SELECT count(*) FROM notes")[0]}


@app.get("/notes")
def list_notes() -> list[str]:
    return query("SELECT text FROM notes ORDER BY id")


@app.post("/notes")
def add_note() -> tuple[dict[str, int], int]:
    return {"id": query("INSERT INTO notes (text) VALUES (%s) RETURNING id", request.form["text"])[0]}, 201


@app.get("/files")
def list_files() -> list[str]:
    return query("SELECT name FROM files ORDER BY name")


@app.post("/files")
def add_file() -> tuple[dict[str, str], int]:
    file = request.files["file"]
    name = file.filename or abort(400)
    query("INSERT INTO files VALUES (%s, %s) ON CONFLICT (name) DO UPDATE SET body = excluded.body", name, file.read())
    redis.rpush("uploaded", name)
    return {"name": name}, 201


@app.get("/files/<name>")
def get_file(name: str) -> Response:
    found = query("SELECT body FROM files WHERE name = %s", name) or abort(404)
    return Response(bytes(found[0]), mimetype="application/octet-stream")


@app.get("/checksums")
def list_checksums() -> dict[Any, Any]:
    return dict(redis.hscan_iter("checksums"))


def migrate() -> None:
    # `depends_on` waits for the container of the database, not for the database.
    deadline = time.monotonic() + 60
    while True:
        try:
            query("SELECT 1")
            break
        except psycopg2.OperationalError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.3)
    query("CREATE TABLE IF NOT EXISTS notes (id serial PRIMARY KEY, text text NOT NULL)")
    query("CREATE TABLE IF NOT EXISTS files (name text PRIMARY KEY, body bytea NOT NULL)")
    print("the tables are up to date")


def work() -> None:
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    while not stopping.is_set():
        # A name leaves the queue only when its checksum is stored, so a killed worker loses no job.
        name = redis.lindex("uploaded", 0)
        if not isinstance(name, str):
            time.sleep(0.2)
            continue
        for body in query("SELECT body FROM files WHERE name = %s", name):
            redis.hset("checksums", name, hashlib.sha256(body).hexdigest())
        redis.lrem("uploaded", 1, name)


if __name__ == "__main__":
    {"migrate": migrate, "work": work}[sys.argv[1]]()
