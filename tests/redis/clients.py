"""Programs for redis-py and the lock libraries on top of it."""

# mypy: disable-error-code="import-not-found, import-untyped"

import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pottery
import redis
import redis_lock
from parties import KEY, SECOND_URL, URL


def connect(**options: Any) -> tuple[Any, Any]:
    return redis.Redis.from_url(URL, **options), redis.Redis.from_url(SECOND_URL, **options)


def assert_exclusion(lock: Any, rival: Any) -> None:
    assert lock.acquire(blocking=False)
    assert not rival.acquire(blocking=False)

    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(rival.acquire)
        time.sleep(0.3)
        assert not waiting.done()
        lock.release()
        assert waiting.result()
    assert not lock.acquire(blocking=False)


def redis_py() -> None:
    for options in ({}, {"protocol": 2}, {"protocol": 3}):
        first, second = connect(**options)
        assert first.client_setinfo("LIB-NAME", "example")
        assert first.set(KEY, "value", ex=60)
        assert second.get(KEY) == b"value"
        assert first.pipeline().delete(KEY).hset(KEY, "field", "1").execute() == [1, 1]
        assert second.hgetall(KEY) == {b"field": b"1"}
        assert second.delete(KEY) == 1
        assert first.get(KEY) is None

    first, second = connect()
    assert_exclusion(first.lock(KEY, timeout=60), second.lock(KEY, timeout=60))


def redis_py_transaction() -> None:
    first, second = connect()
    source = f"{KEY}:source"
    target = f"{KEY}:target"
    first.set(source, 100)
    first.set(target, 0)
    balances = []

    def transfer(pipe: Any) -> None:
        balances.append(int(pipe.get(source)))
        # A write to a watched key must abort the first attempt.
        if len(balances) == 1:
            second.incrby(source, 50)
        pipe.multi()
        pipe.set(source, balances[-1] - 10)
        pipe.incrby(target, 10)

    first.transaction(transfer, source, target)
    assert balances == [100, 150], balances
    assert second.mget(source, target) == [b"140", b"10"]


def pottery_redlock() -> None:
    assert_exclusion(*(pottery.Redlock(key=KEY, masters={client}) for client in connect()))


def python_redis_lock() -> None:
    assert_exclusion(*(redis_lock.Lock(client, KEY) for client in connect()))
