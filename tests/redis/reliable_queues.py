"""The producers and workers of Celery and RQ for `jobs`, with their settings for reliable delivery."""

# mypy: disable-error-code="import-not-found, import-untyped"

import itertools
import os
import sys
import time
import traceback
from collections.abc import Callable
from typing import Any

import redis
from celery import Celery
from parties import URL
from rq import Queue, Retry, SimpleWorker

# The duration limits the rate of jobs, and makes it likely that a kill interrupts one.
JOB_DURATION_S = 0.01


def record(file: str, job_id: int) -> None:
    with open(file, "a") as ids:
        ids.write(f"{job_id}\n")


def perform(job_id: int) -> None:
    time.sleep(JOB_DURATION_S)
    record("run.ids", job_id)


def produce(enqueue: Callable[[int], object]) -> None:
    """Enqueues one job for each line of the standard input."""
    job_ids = itertools.count()
    for _ in sys.stdin:
        # A failed call may have stored its job. The next attempt has a new id, so it is not counted as a duplicate.
        for job_id in job_ids:
            try:
                enqueue(job_id)
            except Exception:  # noqa: BLE001
                traceback.print_exc(limit=0)
                time.sleep(0.2)
            else:
                record("acknowledged.ids", job_id)
                break


def celery_task() -> Any:
    app = Celery(broker=URL)
    app.conf.update(
        task_acks_late=True,
        task_reject_on_worker_lost=True,
        broker_connection_retry_on_startup=True,
        broker_connection_max_retries=None,
        broker_transport_options={
            "visibility_timeout": 5,
            # By default, a worker looks for expired messages every 100 s.
            "unacked_restore_interval": 1,
            "unacked_restore_throttle": 1,
            # By default, a broken connection can leave the lock for that search held for 300 s.
            "unacked_mutex_expire": 5,
        },
    )
    return app.task(perform)


def celery_producer() -> None:
    produce(celery_task().delay)


def celery_worker() -> None:
    celery_task().app.worker_main(["worker", "--pool=solo", f"--hostname=worker{os.getpid()}"])


def rq_producer() -> None:
    # The timeout is short because RQ considers a started job abandoned 60 s after it.
    queue = Queue(connection=redis.Redis.from_url(URL), default_timeout=5)
    produce(lambda job_id: queue.enqueue(perform, job_id, job_id=f"job{job_id}", retry=Retry(max=10)))


def rq_worker() -> None:
    # With one queue, RQ takes jobs with BLMOVE. With several it uses BLPOP, which loses a job if the reply is lost.
    # An idle worker blocks for 15 s less than its TTL, and does its maintenance between those calls.
    worker = SimpleWorker(["default"], connection=redis.Redis.from_url(URL), worker_ttl=20, maintenance_interval=5)
    worker.work(logging_level="WARNING")
