"""The ordinary calls of five clients, each in a new bucket. They pass on MinIO too, where refusals are not checked."""

# mypy: disable-error-code="import-not-found, import-untyped"

import io
import json
import os
import random
import shlex
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path

from s3_servers import KEY, SECRET


def run(line: str) -> str:
    return subprocess.run(shlex.split(line), check=True, stdout=subprocess.PIPE, text=True).stdout


def require(holds: object, what: str) -> None:
    if not holds:
        raise SystemExit(f"failed: {what}")


def make_tree(name: str, small_files: int = 60) -> None:
    """Small files, and one that clients send in parts."""
    for number, size in enumerate([24 << 20, *random.choices(range(200_000), k=small_files)]):
        path = Path(name, f"ä {number % 7}", f"{number}+%.bin")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(random.randbytes(size))


def fetch(url: str) -> tuple[int, bytes]:
    """An anonymous request for a URL, or for a path of the server."""
    try:
        with urllib.request.urlopen(url if "://" in url else f"{os.environ['AWS_ENDPOINT_URL']}/{url}") as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, b""


def refused(call: str | Callable[[], object], feature: str) -> None:
    """Checks that a command or function fails on synod, with an error that names the feature."""
    if os.environ["S3_SERVER"] != "synod":
        return
    message = ""
    if isinstance(call, str):
        ran = subprocess.run(shlex.split(call), capture_output=True, text=True, check=False)
        message = ran.stdout + ran.stderr if ran.returncode else ""
    else:
        try:
            call()
        except Exception as error:  # noqa: BLE001
            message = str(error)
    require(feature in message and "not supported by synod" in message, f"{feature} is refused by name: {message}")


def s3cmd(bucket: str) -> None:
    host = os.environ["AWS_ENDPOINT_URL"].removeprefix("http://")
    Path("s3cfg").write_text(f"[default]\nhost_base = {host}\nhost_bucket = {host}\nuse_https = False\n")
    s3cmd = f"s3cmd --config s3cfg --access_key {KEY} --secret_key {SECRET}"
    make_tree(bucket, 10)
    Path("note").write_text("hello")

    run(f"{s3cmd} mb s3://{bucket}")
    require(f"s3://{bucket}" in run(f"{s3cmd} ls"), "the bucket is listed")
    run(f"{s3cmd} sync {bucket}/ s3://{bucket}/tree/")
    require("upload" not in run(f"{s3cmd} sync {bucket}/ s3://{bucket}/tree/"), "a second sync sends nothing")
    run(f"{s3cmd} sync s3://{bucket}/tree/ {bucket}-back/")
    run(f"diff -r {bucket} {bucket}-back")

    run(f"{s3cmd} put --add-header Expires:0 --reduced-redundancy note s3://{bucket}/note")
    run(f"{s3cmd} cp s3://{bucket}/note s3://{bucket}/copy")
    run(f"{s3cmd} mv s3://{bucket}/copy s3://{bucket}/moved")
    run(f"{s3cmd} modify --mime-type text/x-note s3://{bucket}/moved")
    require("text/x-note" in run(f"{s3cmd} info s3://{bucket}/moved"), "the type has changed")
    require(fetch(run(f"{s3cmd} signurl s3://{bucket}/moved +60").strip()) == (200, b"hello"), "the URL works")
    require("13 objects" in run(f"{s3cmd} du s3://{bucket}"), "du counts every object")
    for command in ("info", "multipart", "expire --expiry-days 7", "getlifecycle", "dellifecycle"):
        run(f"{s3cmd} {command} s3://{bucket}")

    refused(f"{s3cmd} put --server-side-encryption note s3://{bucket}/secret", "encryption")
    refused(f"{s3cmd} ws-create s3://{bucket}", "Website")
    run(f"{s3cmd} rb --recursive --force s3://{bucket}")


def mc(bucket: str) -> None:
    mc, top = "mc --config-dir mc-config --quiet", f"test/{bucket}"
    make_tree(bucket, 10)
    Path("note").write_text("hello")

    run(f"{mc} alias set test {os.environ['AWS_ENDPOINT_URL']} {KEY} {SECRET}")
    run(f"timeout 30 {mc} ready test")
    run(f"{mc} mb {top}")
    run(f"{mc} mb --ignore-existing {top}")
    run(f"{mc} mirror {bucket} {top}/tree")
    require(not run(f"{mc} diff {bucket} {top}/tree"), "the mirror is complete")
    run(f"{mc} mirror {top}/tree {bucket}-back")
    run(f"diff -r {bucket} {bucket}-back")

    run(f"{mc} cp --attr 'Content-Disposition=inline-é;colour=red' --tags a=1 note {top}/pub/note")
    metadata = json.loads(run(f"{mc} stat --json {top}/pub/note"))["metadata"]
    require((metadata["Content-Disposition"], metadata["X-Amz-Meta-Colour"]) == ("inline-é", "red"), "stat has both")
    require(json.loads(run(f"{mc} tag list --json {top}/pub/note"))["tagset"] == {"a": "1"}, "the tag is kept")
    run(f"{mc} cp {top}/pub/note {top}/copy")
    run(f"{mc} mv {top}/copy {top}/moved")
    run(f"sh -c 'echo piped | {mc} pipe {top}/piped'")
    require(run(f"{mc} cat {top}/moved {top}/piped") == "hellopiped\n", "cat shows both objects")
    require(run(f"{mc} find {top} --name note") == f"{top}/pub/note\n", "find has one result")
    require(fetch(json.loads(run(f"{mc} share download --json {top}/moved"))["share"])[0] == 200, "the URL works")

    run(f"{mc} anonymous set download {top}/pub")
    require("download" in run(f"{mc} anonymous get {top}/pub"), "the prefix is reported as public")
    require([fetch(f"{bucket}/{key}")[0] for key in ("pub/note", "moved")] == [200, 403], "only the prefix is public")
    run(f"{mc} anonymous set none {top}/pub")
    require(fetch(f"{bucket}/pub/note")[0] == 403, "the prefix is private again")
    for command in ("ilm rule add --expire-days 7", "ilm rule ls", "ls --recursive", "ls --incomplete", "du", "stat"):
        run(f"{mc} {command} {top}")

    refused(f"{mc} version enable {top}", "versioning")
    refused(f"{mc} encrypt set sse-s3 {top}", "encryption")
    refused(f"{mc} admin user list test", "administration")
    run(f"{mc} rb --force {top}")


def minio_py(bucket: str) -> None:
    import minio
    from minio.commonconfig import ComposeSource, CopySource, SnowballObject, Tags
    from minio.deleteobjects import DeleteObject
    from minio.versioningconfig import VersioningConfig

    s3 = minio.Minio(os.environ["AWS_ENDPOINT_URL"].removeprefix("http://"), KEY, SECRET, secure=False)
    large, tags = random.randbytes(11 << 20), Tags.new_object_tags()
    tags["a"] = "1"

    s3.make_bucket(bucket)
    require(s3.bucket_exists(bucket) and not s3.bucket_exists("missing"), "only the new bucket exists")
    s3.put_object(bucket, "pub/ä +", io.BytesIO(b"hello"), 5, metadata={"colour": "red", "Expires": "0"}, tags=tags)
    require(s3.stat_object(bucket, "pub/ä +").metadata["x-amz-meta-colour"] == "red", "the metadata is kept")
    require(s3.get_object_tags(bucket, "pub/ä +") == tags, "the tag is kept")
    require(s3.get_object(bucket, "pub/ä +", offset=1, length=3).read() == b"ell", "the range is right")
    s3.put_object(bucket, "large", io.BytesIO(large), -1, part_size=5 << 20)
    s3.copy_object(bucket, "copy", CopySource(bucket, "pub/ä +"))
    s3.compose_object(bucket, "joined", [ComposeSource(bucket, "large"), ComposeSource(bucket, "copy")])
    s3.fget_object(bucket, "joined", "joined")
    require(Path("joined").read_bytes() == large + b"hello", "the composed object is intact")
    require(fetch(s3.presigned_get_object(bucket, "copy")) == (200, b"hello"), "the URL works")

    grant = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/c*"}
    s3.set_bucket_policy(bucket, json.dumps({"Version": "2012-10-17", "Statement": [grant]}))
    require([fetch(path)[0] for path in (f"{bucket}/copy", bucket)] == [200, 403], "anyone reads, and nobody lists")
    s3.delete_bucket_policy(bucket)

    refused(lambda: s3.set_bucket_versioning(bucket, VersioningConfig("Enabled")), "versioning")
    refused(lambda: s3.upload_snowball_objects(bucket, [SnowballObject("a", filename="joined")]), "snowball")
    names = [found.object_name for found in s3.list_objects(bucket, recursive=True)]
    require(names == ["copy", "joined", "large", "pub/ä +"], f"the listing has every key: {names}")
    require(not list(s3.remove_objects(bucket, map(DeleteObject, names))), "every object is removed")
    s3.remove_bucket(bucket)


def minio_js(bucket: str) -> None:
    subprocess.run(["node", Path(__file__).with_suffix(".cjs"), "minioJs", bucket], check=True)


def aws_js(bucket: str) -> None:
    subprocess.run(["node", Path(__file__).with_suffix(".cjs"), "awsJs", bucket], check=True)


CLIENTS = (s3cmd, mc, minio_py, minio_js, aws_js)
