"""A small web application: it stores uploads in S3, and a worker computes their checksums.

The app's identity supplies REDIS_URL and the variables of boto3.
"""

import hashlib
import os
import time

import boto3  # type: ignore[import-untyped]
import flask
import redis
import rq
from botocore.config import Config  # type: ignore[import-untyped]
from redis.backoff import ConstantBackoff
from redis.retry import Retry

BUCKET = "shop"

# A connection ends when its member stops, so both clients repeat a failed call. Each write below may safely apply twice.
cache = redis.Redis.from_url(os.environ["REDIS_URL"], retry=Retry(ConstantBackoff(0.5), 10))
s3 = boto3.client("s3", config=Config(retries={"mode": "standard", "max_attempts": 5}))
app = flask.Flask(__name__)


@app.get("/")
def front_page() -> dict[str, object]:
    return {
        "greeting": os.environ["GREETING"],
        "client": flask.request.headers.get("X-Forwarded-For"),
        "last_report": int(cache.get("shop:last-report") or 0),
    }


@app.get("/health")
def health() -> str:
    # A restart would not repair Redis or S3, so the check calls neither.
    return "ok"


@app.put("/uploads/<name>")
def upload(name: str) -> tuple[str, int]:
    s3.put_object(Bucket=BUCKET, Key=f"uploads/{name}", Body=flask.request.get_data())
    rq.Queue(connection=cache).enqueue("shop.compute_checksum", name)
    return "", 202


@app.get("/uploads/<name>/checksum")
def checksum(name: str) -> flask.Response:
    return flask.Response(cache.get(f"shop:checksum:{name}") or flask.abort(404), mimetype="text/plain")


def compute_checksum(name: str) -> None:
    contents = s3.get_object(Bucket=BUCKET, Key=f"uploads/{name}")["Body"].read()
    cache.set(f"shop:checksum:{name}", hashlib.sha256(contents).hexdigest())


def migrate() -> None:
    if BUCKET not in [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]:
        s3.create_bucket(Bucket=BUCKET)


def report() -> None:
    print(rq.Queue(connection=cache).count, "uploads wait for their checksum")
    cache.set("shop:last-report", int(time.time()))
