"""Programs for Huey, Dramatiq, Celery and RQ. The worker is a separate process, and is the second party."""

# mypy: disable-error-code="import-not-found, import-untyped"

import multiprocessing
import operator
import time
from collections.abc import Callable
from typing import Any

import redis
from celery import Celery
from dramatiq import Worker as DramatiqWorker
from dramatiq import actor
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend
from huey import RedisHuey
from parties import KEY, SECOND_URL, URL
from rq import Queue
from rq import Worker as RqWorker

RESULT_TIMEOUT_S = 30


def add(left: int, right: int) -> int:
    return left + right


def check_with_worker(work: Callable[[], object], compute: Callable[[int, int], object]) -> None:
    worker = multiprocessing.get_context("fork").Process(target=work)
    worker.start()
    try:
        # The first job usually arrives before the worker has started, and the second while the worker waits.
        assert compute(2, 3) == 5
        time.sleep(0.3)
        assert compute(4, 5) == 9
    finally:
        worker.kill()


def huey() -> None:
    def task(url: str) -> Any:
        return RedisHuey(KEY, url=url).task()(add)

    check_with_worker(
        lambda: task(SECOND_URL).huey.create_consumer().run(),
        lambda left, right: task(URL)(left, right).get(blocking=True, timeout=RESULT_TIMEOUT_S),
    )


def dramatiq() -> None:
    def task(url: str) -> Any:
        broker = RedisBroker(url=url)
        broker.add_middleware(Results(backend=RedisBackend(url=url)))
        return actor(add, broker=broker, queue_name=KEY, store_results=True)

    def work() -> None:
        DramatiqWorker(task(SECOND_URL).broker).start()
        time.sleep(2 * RESULT_TIMEOUT_S)

    def compute(left: int, right: int) -> object:
        sender = task(URL)
        message = sender.send(left, right)
        return message.get_result(
            backend=sender.broker.get_results_backend(), block=True, timeout=1000 * RESULT_TIMEOUT_S
        )

    check_with_worker(work, compute)


def celery() -> None:
    def task(url: str) -> Any:
        app = Celery(broker=url, backend=url)
        app.conf.task_default_queue = KEY
        return app.task(add)

    check_with_worker(
        # The default is one process for each core.
        lambda: task(SECOND_URL).app.worker_main(["worker", "--concurrency=1"]),
        lambda left, right: task(URL).delay(left, right).get(timeout=RESULT_TIMEOUT_S),
    )


def rq() -> None:
    def compute(left: int, right: int) -> object:
        job = Queue(KEY, connection=redis.Redis.from_url(URL)).enqueue(operator.add, left, right)
        deadline = time.monotonic() + RESULT_TIMEOUT_S
        while not job.is_finished and time.monotonic() < deadline:
            time.sleep(0.05)
        return job.return_value()

    check_with_worker(lambda: RqWorker([KEY], connection=redis.Redis.from_url(SECOND_URL)).work(), compute)
