"""The writers and workers of redis-py, valkey-glide and Celery for `failover`."""

# mypy: disable-error-code="import-not-found, import-untyped"

import itertools
import json
import os
import time
from collections.abc import Callable
from typing import Any

import glide_sync
import redis
from celery import Celery
from parties import URL

SENTINELS = [(host, port) for host, port in json.loads(os.environ["APP_SENTINELS"])]
TIMEOUTS: dict[str, Any] = {"socket_timeout": 1, "socket_connect_timeout": 1}
INTERVAL_S = 0.1


def write_forever(library: str, write: Callable[[int], object]) -> None:
    with open(f"{library}.acknowledged", "a", buffering=1) as acknowledged:
        for number in itertools.count():
            sent = time.monotonic()
            try:
                write(number)
                acknowledged.write(f"{number} 0 {sent} {time.monotonic()}\n")
            except Exception as error:  # noqa: BLE001
                print(time.monotonic(), repr(error), flush=True)
            time.sleep(INTERVAL_S)


def redis_py_writer() -> None:
    if SENTINELS:
        client = redis.Sentinel(SENTINELS, **TIMEOUTS).master_for("mymaster")
    else:
        client = redis.Redis.from_url(URL, **TIMEOUTS)
    write_forever("redis_py", lambda number: client.append("redis_py", f"{number} "))


def glide_writer() -> None:
    address = glide_sync.NodeAddress("127.0.0.1", 6379)
    client = glide_sync.GlideClient.create(glide_sync.GlideClientConfiguration([address], request_timeout=1000))
    write_forever("glide", lambda number: client.append("glide", f"{number} "))


def perform(number: int) -> None:
    with open("celery.done", "a") as done:
        done.write(f"{number}\n")


def celery_task() -> Any:
    app = Celery(broker=";".join(f"sentinel://{host}:{port}" for host, port in SENTINELS) or URL)
    app.conf.broker_transport_options = {"master_name": "mymaster", **TIMEOUTS}
    return app.task(perform)


def celery_writer() -> None:
    write_forever("celery", celery_task().delay)


def celery_worker() -> None:
    celery_task().app.worker_main(["worker", "--pool=solo"])
