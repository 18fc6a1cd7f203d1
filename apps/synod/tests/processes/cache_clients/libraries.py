"""Runs unmodified client libraries against the Redis server at the URL in the first argument.

Each library runs in a loop. For each line on standard input, the program waits until every loop has
completed more rounds, checks a session that it stored at the start, and prints the failed rounds as JSON.
"""

# mypy: ignore-errors

import json
import sys
import threading
import time
import uuid
from collections.abc import Callable

import django
import flask
import flask_limiter
import redis
from django.conf import settings

URL = sys.argv[1]
ROUNDS = 5

settings.configure(
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}},
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    SECRET_KEY="test",
)
django.setup()

from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache

client = redis.Redis.from_url(URL)


def django_cache(name: str) -> None:
    values = {f"{name}-{index}": index for index in range(8)}
    cache.set_many(values, 600)
    assert cache.get_many(values) == values
    assert cache.add(name, 1) and not cache.add(name, 5)
    assert cache.incr(name, 2) == 3 and cache.touch(name, 600)
    cache.delete_many([name, *values])
    assert cache.get_many(values) == {}


def store_session(user: str) -> str:
    session = SessionStore()
    session["user"] = user
    session.create()
    return str(session.session_key)


def django_session(name: str) -> None:
    key = store_session(name)
    session = SessionStore(key)
    # Django turns a failed read into an empty session.
    assert session.get("user") == name
    session.flush()
    assert not session.exists(key)


def limiter(strategy: str) -> Callable[[str], None]:
    app = flask.Flask(strategy)
    app.testing = True
    limits = flask_limiter.Limiter(lambda: flask.request.args["user"], app=app, storage_uri=URL, strategy=strategy)
    app.add_url_rule("/", view_func=limits.limit("3 per year")(lambda: "ok"))

    def run(name: str) -> None:
        codes = [app.test_client().get(f"/?user={name}").status_code for _ in range(4)]
        assert codes == [200, 200, 200, 429], (codes, limits)

    return run


def lock(name: str) -> None:
    with client.lock(name, timeout=600, blocking_timeout=1) as held:
        assert not client.lock(name).acquire(blocking=False)
        assert held.extend(10) and held.owned()
    assert not held.locked()


LOOPS: dict[str, Callable[[str], None]] = {
    "django cache": django_cache,
    "django session": django_session,
    "lock": lock,
    **{strategy: limiter(strategy) for strategy in ["fixed-window", "moving-window", "sliding-window-counter"]},
}
completed = dict.fromkeys(LOOPS, 0)
failures: list[dict[str, str]] = []


def repeat(loop: str) -> None:
    while True:
        try:
            LOOPS[loop](uuid.uuid4().hex)
            completed[loop] += 1
        except Exception as error:  # noqa: BLE001
            failures.append({"loop": loop, "error": f"{type(error).__name__}: {error}"})
        time.sleep(0.05)


cache.clear()
sessions = {store_session(f"user {index}"): f"user {index}" for index in range(20)}
for name in LOOPS:
    threading.Thread(target=repeat, args=[name], daemon=True).start()
for _ in sys.stdin:
    targets = {loop: count + ROUNDS for loop, count in completed.items()}
    deadline = time.monotonic() + 90
    while any(completed[loop] < target for loop, target in targets.items()):
        assert time.monotonic() < deadline, (completed, failures[-10:])
        time.sleep(0.05)
    lost = sum(SessionStore(key).get("user") != user for key, user in sessions.items())
    print(json.dumps({"lost_sessions": lost, "failures": failures}), flush=True)
    failures.clear()
