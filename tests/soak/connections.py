"""One connection to one node for each service that stores values by key. All use TLS, and none is root."""

import abc
import base64
import contextlib
import hashlib
import hmac
import http.client
import json
import ssl
import time
import urllib.parse
from pathlib import Path
from typing import Any, NamedTuple
from xml.etree import ElementTree

import redis
from deployment import HOST, PASSWORD, USER, Unavailable, port
from kazoo.client import KazooClient  # type: ignore[import-untyped]
from kazoo.exceptions import KazooException, NodeExistsError, NoNodeError  # type: ignore[import-untyped]
from kazoo.handlers.threading import KazooTimeoutError  # type: ignore[import-untyped]
from redis.backoff import NoBackoff
from redis.retry import Retry

TIMEOUT_SECONDS = 15
# The errors that a fault may cause. Each leaves the outcome of a write unknown.
ERRORS = (Unavailable, OSError, http.client.HTTPException, redis.RedisError, KazooException, KazooTimeoutError)


class Login(NamedTuple):
    """The credentials of the user `USER`, who also has a password and a certificate."""

    certs: Path
    token: str
    access_key: str
    secret_key: str


class Https:
    def __init__(self, login: Login, service: str, node: int) -> None:
        self.login = login
        self.context = ssl.create_default_context(cafile=login.certs / "ca.pem")
        self.connection = http.client.HTTPSConnection(HOST, port(service, node), timeout=TIMEOUT_SECONDS, context=self.context)

    def headers(self, method: str, path: str, body: bytes) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.login.token}"}

    def request(self, method: str, path: str, body: bytes = b"") -> bytes | None:
        """Returns the body of the response, or None for status 404."""
        self.connection.request(method, path, body, self.headers(method, path, body))
        response = self.connection.getresponse()
        content = response.read()
        if response.status == 404 and method in ("GET", "DELETE"):
            return None
        if response.status >= 300:
            raise Unavailable(f"{method} {path}: {response.status} {content[:200]!r}")
        return content

    def json(self, method: str, path: str, fields: object = None) -> Any:
        content = self.request(method, path, b"" if fields is None else json.dumps(fields).encode())
        if content is None:
            raise Unavailable(f"{method} {path}: 404")
        return json.loads(content)

    def close(self) -> None:
        self.connection.close()


class Client(abc.ABC):
    """A read must see every write that was acknowledged before it."""

    @abc.abstractmethod
    def get(self, key: str) -> bytes | None: ...

    @abc.abstractmethod
    def put(self, key: str, value: bytes) -> None: ...

    @abc.abstractmethod
    def delete(self, key: str) -> None: ...

    @abc.abstractmethod
    def names(self) -> list[str]:
        """All keys of the workload."""

    @abc.abstractmethod
    def close(self) -> None: ...

    def prepare(self) -> None:
        """Creates the parent of the keys, if the service needs one."""

    def abandon_state(self, key: str) -> None:
        """Creates state that the node must free by itself after the connection closes, such as a watch or a lease."""


class Rest(Https, Client):
    """A service with one URL for each key."""

    base: str

    def get(self, key: str) -> bytes | None:
        return self.request("GET", self.base + key)

    def put(self, key: str, value: bytes) -> None:
        self.request("PUT", self.base + key, value)

    def delete(self, key: str) -> None:
        self.request("DELETE", self.base + key)

    def pages(self, path: str) -> list[str]:
        page = self.json("GET", path)
        entries = page["entries"]
        while page["cursor"] is not None:
            page = self.json("GET", f"{path}&cursor={urllib.parse.quote(page['cursor'], safe='')}")
            entries += page["entries"]
        return [entry["key"].rpartition("/")[2] for entry in entries]


class Kv(Rest):
    base = "/kv/soak/kv/"

    def __init__(self, login: Login, node: int) -> None:
        super().__init__(login, "http", node)

    def names(self) -> list[str]:
        return self.pages("/kv?prefix=soak/kv/&keys_only")

    def abandon_state(self, key: str) -> None:
        path = "/kv?prefix=soak/kv/&watch"
        self.connection.request("GET", path, headers=self.headers("GET", path, b""))
        with self.connection.getresponse() as response:
            response.readline()


class Store(Rest):
    base = "/store/keys/soak/"

    def __init__(self, login: Login, node: int) -> None:
        super().__init__(login, "http", node)

    def names(self) -> list[str]:
        return self.pages("/store/keys/soak?prefix=key")

    def abandon_state(self, key: str) -> None:
        self.request("PUT", f"{self.base}expiring-{key}?ttl=5s", b"expires")


class S3(Rest):
    base = "/soak/"

    def __init__(self, login: Login, node: int) -> None:
        super().__init__(login, "s3", node)

    def headers(self, method: str, path: str, body: bytes) -> dict[str, str]:
        """Signs with AWS Signature Version 4. The query must be sorted and encoded."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        digest = hashlib.sha256(body).hexdigest()
        headers = {"host": f"{HOST}:{self.connection.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        names = ";".join(headers)
        resource, _, query = path.partition("?")
        request = [method, resource, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, digest]

        scope = f"{now[:8]}/us-east-1/s3/aws4_request"
        text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256("\n".join(request).encode()).hexdigest()])
        signature = f"AWS4{self.login.secret_key}".encode()
        for part in [*scope.split("/"), text]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        credential = f"Credential={self.login.access_key}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        return {**headers, "Authorization": f"AWS4-HMAC-SHA256 {credential}"}

    def names(self) -> list[str]:
        listing = self.request("GET", "/soak?list-type=2")
        return [key.text or "" for key in ElementTree.fromstring(listing).findall(".//{*}Key")] if listing else []


def encode(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


class Etcd(Https, Client):
    """etcd's JSON gateway, with the user's certificate."""

    def __init__(self, login: Login, node: int) -> None:
        super().__init__(login, "client", node)
        self.context.load_cert_chain(login.certs / f"{USER}.pem", login.certs / f"{USER}.key")

    def headers(self, method: str, path: str, body: bytes) -> dict[str, str]:
        return {}

    def get(self, key: str) -> bytes | None:
        found = self.json("POST", "/v3/kv/range", {"key": encode(f"soak/etcd/{key}")}).get("kvs")
        return base64.b64decode(found[0]["value"]) if found else None

    def put(self, key: str, value: bytes) -> None:
        self.json("POST", "/v3/kv/put", {"key": encode(f"soak/etcd/{key}"), "value": encode(value)})

    def delete(self, key: str) -> None:
        self.json("POST", "/v3/kv/deleterange", {"key": encode(f"soak/etcd/{key}")})

    def names(self) -> list[str]:
        everything = {"key": encode("soak/etcd/"), "range_end": encode("soak/etcd0"), "keys_only": True}
        found = self.json("POST", "/v3/kv/range", everything).get("kvs", [])
        return [base64.b64decode(entry["key"]).decode().rpartition("/")[2] for entry in found]

    def abandon_state(self, key: str) -> None:
        lease = self.json("POST", "/v3/lease/grant", {"TTL": 10})["ID"]
        self.json("POST", "/v3/kv/put", {"key": encode(f"soak/leased/{key}"), "value": "", "lease": lease})


class Redis(Client):
    """The durable mode, with the user's password."""

    service = "redis"

    def __init__(self, login: Login, node: int) -> None:
        self.redis: Any = redis.Redis(
            HOST,
            port(self.service, node),
            username=USER,
            password=PASSWORD,
            ssl=True,
            ssl_ca_certs=str(login.certs / "ca.pem"),
            socket_timeout=TIMEOUT_SECONDS,
            socket_connect_timeout=TIMEOUT_SECONDS,
            # After a hidden retry, an acknowledged write could take effect a second time.
            retry=Retry(NoBackoff(), 0),
        )

    def get(self, key: str) -> bytes | None:
        value: bytes | None = self.redis.get(key)
        return value

    def put(self, key: str, value: bytes) -> None:
        self.redis.set(key, value)

    def delete(self, key: str) -> None:
        self.redis.delete(key)

    def names(self) -> list[str]:
        return [key.decode() for key in self.redis.keys("key*")]

    def abandon_state(self, key: str) -> None:
        self.redis.eval("return redis.call('set', KEYS[1], 'expires', 'ex', 5)", 1, f"expiring-{key}")
        self.redis.blpop(f"empty-{key}", 0.05)
        self.redis.pubsub().subscribe(key)

    def close(self) -> None:
        self.redis.close()


class Cache(Redis):
    """The plain port of the cache, in safe mode."""

    service = "cache"


class ZooKeeper(Client):
    """One session, with the user's certificate."""

    def __init__(self, login: Login, node: int) -> None:
        self.session = KazooClient(
            f"{HOST}:{port('zookeeper', node)}",
            timeout=TIMEOUT_SECONDS,
            use_ssl=True,
            ca=str(login.certs / "ca.pem"),
            certfile=str(login.certs / f"{USER}.pem"),
            keyfile=str(login.certs / f"{USER}.key"),
        )
        self.session.start(TIMEOUT_SECONDS)

    def prepare(self) -> None:
        # kazoo's `makepath` would read `/`, for which the user has no permission.
        with contextlib.suppress(NodeExistsError):
            self.session.create_async("/soak").get(timeout=TIMEOUT_SECONDS)

    def get(self, key: str) -> bytes | None:
        # A read without a sync may lag.
        self.session.sync_async("/soak").get(timeout=TIMEOUT_SECONDS)
        try:
            return bytes(self.session.get_async(f"/soak/{key}").get(timeout=TIMEOUT_SECONDS)[0])
        except NoNodeError:
            return None

    def put(self, key: str, value: bytes) -> None:
        try:
            self.session.set_async(f"/soak/{key}", value).get(timeout=TIMEOUT_SECONDS)
        except NoNodeError:
            self.session.create_async(f"/soak/{key}", value).get(timeout=TIMEOUT_SECONDS)

    def delete(self, key: str) -> None:
        with contextlib.suppress(NoNodeError):
            self.session.delete_async(f"/soak/{key}").get(timeout=TIMEOUT_SECONDS)

    def names(self) -> list[str]:
        self.session.sync_async("/soak").get(timeout=TIMEOUT_SECONDS)
        children = self.session.get_children_async("/soak").get(timeout=TIMEOUT_SECONDS)
        return [name for name in children if name.startswith("key")]

    def abandon_state(self, key: str) -> None:
        self.session.exists_async(f"/soak/absent-{key}", watch=lambda _event: None).get(timeout=TIMEOUT_SECONDS)
        self.session.create_async("/soak/ephemeral-", ephemeral=True, sequence=True).get(timeout=TIMEOUT_SECONDS)

    def close(self) -> None:
        self.session.stop()
        self.session.close()
