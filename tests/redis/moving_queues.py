"""The producer and worker of Celery for `move-jobs`."""

# mypy: disable-error-code="import-not-found, import-untyped"

import os
from typing import Any

from celery import Celery
from parties import URL


def perform(job_id: int) -> None:
    with open("run.ids", "a") as ids:
        ids.write(f"{job_id}\n")


def celery_task() -> Any:
    return Celery(broker=URL).task(perform)


def celery_producer() -> None:
    """Enqueues a job for each line of `next.jobs`, which has an id and a delay in seconds."""
    task = celery_task()
    with open("next.jobs") as lines:
        for job_id, delay_s in (map(int, line.split()) for line in lines):
            task.apply_async([job_id], countdown=delay_s or None)


def celery_worker() -> None:
    celery_task().app.worker_main(["worker", "--pool=solo", f"--hostname=worker{os.getpid()}"])
