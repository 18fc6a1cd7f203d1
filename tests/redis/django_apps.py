"""Programs for Django's cache and sessions, django-redis and the two layers of Channels."""

# mypy: disable-error-code="import-not-found, import-untyped"

import asyncio
from typing import Any

import django
import redis
from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches
from parties import KEY, SECOND_URL, URL, in_database


def open_caches(backend: str, first_url: str, second_url: str) -> tuple[Any, Any]:
    urls = {"default": first_url, "second": second_url}
    settings.configure(
        SECRET_KEY="test",
        CACHES={name: {"BACKEND": backend, "LOCATION": url, "KEY_PREFIX": KEY} for name, url in urls.items()},
    )
    django.setup()
    return caches["default"], caches["second"]


def django_cache() -> None:
    first, second = open_caches("django.core.cache.backends.redis.RedisCache", URL, SECOND_URL)
    first.set_many({"count": 1, "list": [1, 2]})
    assert second.get_many(["count", "list", "absent"]) == {"count": 1, "list": [1, 2]}
    assert not second.add("count", 7)
    assert second.incr("count") == 2
    assert second.touch("count", 60)
    assert second.delete("count")
    assert first.get("count") is None

    session = SessionStore()
    session["user"] = "ada"
    session.save()
    session_key = session.session_key
    settings.SESSION_CACHE_ALIAS = "second"
    assert SessionStore(session_key)["user"] == "ada"
    session.flush()
    assert "user" not in SessionStore(session_key)


def django_redis() -> None:
    first, second = open_caches("django_redis.cache.RedisCache", URL, SECOND_URL)
    first.set_many({"page:1": "one", "page:2": "two", "other": "three"}, timeout=100)
    assert second.get("page:1") == "one"
    assert 0 < second.ttl("page:1") <= 100
    assert second.delete_pattern("page:*") == 2
    assert first.get_many(["page:1", "page:2", "other"]) == {"other": "three"}

    rival = second.lock("lock")
    with first.lock("lock"):
        assert not rival.acquire(blocking=False)
    assert rival.acquire(blocking=False)
    rival.release()


def django_redis_database() -> None:
    one, zero = open_caches("django_redis.cache.RedisCache", in_database(URL, 1), in_database(SECOND_URL, 0))
    one.set("key", "one")
    assert zero.get("key") is None
    zero.set("key", "zero")
    assert one.get("key") == "one"
    assert redis.Redis.from_url(in_database(SECOND_URL, 1)).exists(one.make_key("key"))


async def exchange_messages(layer: Any) -> None:
    sender = layer(hosts=[URL])
    receiver = layer(hosts=[SECOND_URL])
    channel = await receiver.new_channel()
    await receiver.group_add(KEY, channel)
    # The pub/sub layer does not wait for the reply to SUBSCRIBE.
    await asyncio.sleep(0.5)

    await sender.send(channel, {"type": "direct"})
    assert await receiver.receive(channel) == {"type": "direct"}

    # The receiver is already blocked when this message is sent.
    receiving = asyncio.create_task(receiver.receive(channel))
    await asyncio.sleep(0.2)
    await sender.group_send(KEY, {"type": "group"})
    assert await receiving == {"type": "group"}

    await receiver.group_discard(KEY, channel)
    await sender.group_send(KEY, {"type": "discarded"})
    await sender.send(channel, {"type": "last"})
    assert await receiver.receive(channel) == {"type": "last"}


def channels_pubsub() -> None:
    asyncio.run(exchange_messages(RedisPubSubChannelLayer))


def channels_core() -> None:
    asyncio.run(exchange_messages(RedisChannelLayer))
