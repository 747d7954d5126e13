"""Notes and uploaded files in PostgreSQL. Redis has the sessions, the workers' locks, and the files' checksums.

gunicorn notes:app         the web application
python notes.py migrate    creates the tables
python notes.py work       the worker
"""

import hashlib
import os
import secrets
import signal
import sys
import threading
import time
from contextlib import closing, suppress
from typing import Any

import psycopg2
from flask import Flask, Response, abort, jsonify, request
from redis import Redis
from redis.exceptions import LockError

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


@app.get("/visits")
def count_visit() -> Response:
    session = request.cookies.get("session", "")
    if not redis.exists(f"session:{session}"):
        session = secrets.token_hex(16)
    with redis.pipeline() as transaction:
        transaction.hincrby(f"session:{session}", "visits")
        transaction.expire(f"session:{session}", 86400)
        response = jsonify(visits=transaction.execute()[0])
    response.set_cookie("session", session, httponly=True)
    return response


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
    redis.sadd("uploads", f"{secrets.token_hex(8)}/{name}")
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
        # An upload leaves the set only when its checksum is stored, so a killed worker loses no job.
        for upload in redis.sscan_iter("uploads"):
            name = upload.partition("/")[2]
            # Otherwise a slow worker could overwrite the checksum of a newer upload.
            with suppress(LockError), redis.lock(f"lock:{name}", timeout=5, blocking_timeout=0):
                for body in query("SELECT body FROM files WHERE name = %s", name):
                    redis.hset("checksums", name, hashlib.sha256(body).hexdigest())
                redis.srem("uploads", upload)
        time.sleep(0.2)


if __name__ == "__main__":
    {"migrate": migrate, "work": work}[sys.argv[1]]()
