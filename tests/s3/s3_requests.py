"""Random sequences of S3 requests, each in a bucket of its own."""

import base64
import hashlib
import json
import random
import zlib
from collections.abc import Callable
from urllib.parse import quote
from xml.sax.saxutils import escape

from s3_wire import Fields, Request

# No key is also a folder of another, since MinIO would hide the keys below it from listings.
KEYS = ["a", "b.txt", "007", "d/1", "d/2", "d/e/3", "d+", "d.x", "d0", "pub/a", "pub/b c", "ä/ö €", "日本/語", "😀"]
KEYS += ["a b+c", "100%", "%41", "q?x=1&y#z", "<&>\"'", "~!*()[]{}", ";:@=,$", " lead ", ".hidden", "A", "f/", "t\tab"]
KEYS += ["cr\rlf\n", "k" * 255]
# Keys that only synod and Amazon take.
ODD_KEYS = ["x//y", "x/../y", "k" * 256]
PREFIXES = ["", "d", "d/", "d/e", "pub/", "ä", "a b", "f/", "none"]
PAST, FUTURE = "Thu, 01 Jan 2015 00:00:00 GMT", "Fri, 01 Jan 2100 00:00:00 GMT"
TIMES = [PAST, FUTURE, "yesterday", "2015-01-01T00:00:00Z", "Thu, 1 Jan 2015 00:00:00 GMT"]
RANGES = ["0-0", "0-", "2-5", "-3", "-100000", "5-100000", "100000-", "-0", "5-2", "0-1,3-4", "x"]
STORED = {
    "content-type": ["text/plain", "text/html; charset=utf-8", "nonsense", "multipart/form-data", 'a/b; name="é"'],
    "cache-control": ["max-age=60", "no-cache,  no-store"],
    "content-disposition": ["inline", 'attachment; filename="résumé €.pdf"', "attachment; filename*=UTF-8''%C3%A9"],
    "content-encoding": ["gzip", "gzip, br"],
    "content-language": ["de", "en, fr"],
    "expires": [FUTURE, PAST, "0", "-1"],
}
METADATA = {"x-amz-meta-a": ["1", "two  words", "", "é"], "x-amz-meta-b_c.d": ["x=y; z", '"quoted"']}
TAGS = [{}, {"a": "1"}, {"a": "", "b c": "d/e:f@g"}, {str(n): "v" for n in range(11)}, {"k": "v" * 257}, {"é": "ü"}]
PART_BYTES = 5 << 20
STEPS = 200


def element(name: str, *children: str) -> str:
    return f"<{name}>{''.join(children)}</{name}>"


def text(name: str, value: object) -> str:
    return element(name, escape(str(value), {"\r": "&#13;"}))


def digest(data: bytes) -> str:
    return base64.b64encode(data).decode()


def md5(body: bytes) -> dict[str, str]:
    return {"content-md5": digest(hashlib.md5(body).digest())}


class Sequence:
    def __init__(self, seed: int, bucket: str, compare: Callable[[Request], Fields]) -> None:
        """`compare` sends a request to both servers, and returns synod's response with its `alias`."""
        self.rng, self.bucket, self.compare = random.Random(seed), bucket, compare
        self.keys = self.rng.sample(KEYS, 7)
        self.etags: dict[str, str] = {}
        # The key of each open upload, and the entity tags of its parts.
        self.uploads: dict[str, tuple[str, dict[int, str]]] = {}

    def run(self) -> None:
        weights = {self.put: 16, self.post: 4, self.get: 22, self.copy: 6, self.delete: 3, self.delete_many: 2}
        weights |= {self.listing: 10, self.tags: 6, self.upload: 16, self.acl: 2, self.policy: 3, self.about_bucket: 3}
        weights |= {self.describe: 2, self.lifecycle: 1}
        for step in [self.put] * 10 + self.rng.choices(list(weights), list(weights.values()), k=STEPS):
            step()

    def send(
        self,
        call: str,
        method: str,
        key: str = "",
        query: dict[str, str] | None = None,
        headers: dict[str, str] | None = None,
        body: bytes = b"",
        signature: str = "",
    ) -> Fields:
        """Sends a request with a random kind of signature, unless one is given."""
        kinds = {"header": 12, "url": 3, "none": 4, "wrong": 0.3, "chunks": 5 * (call in ("PutObject", "UploadPart"))}
        signature = signature or self.rng.choices(list(kinds), list(kinds.values()))[0]
        region = self.rng.choice(["US", "eu-west-1"]) if self.chance(0.04) else "us-east-1"
        bucket = "missing" if self.chance(0.01) and call != "CreateBucket" else self.bucket
        response = self.compare(Request(call, method, bucket, key, query or {}, headers or {}, body, signature, region))
        if "etag" in response and call != "UploadPart":
            self.etags[key] = response["etag"]
        return response

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def some(self, choices: dict[str, list[str]], probability: float) -> dict[str, str]:
        return {name: self.rng.choice(values) for name, values in choices.items() if self.chance(probability)}

    def key(self) -> str:
        return self.rng.choice(self.keys)

    def contents(self) -> bytes:
        return self.rng.randbytes(self.rng.choices([0, 1, 10, 3_000, 70_000, 300_000], [2, 2, 10, 4, 1, 0.3])[0])

    def attributes(self) -> dict[str, str]:
        tags = ["&".join(f"{quote(name)}={quote(value)}" for name, value in tags.items()) for tags in TAGS]
        rare = {"x-amz-acl": ["private"], "x-amz-storage-class": ["STANDARD", "REDUCED_REDUNDANCY", "NONE"]}
        return self.some(STORED | METADATA | {"x-amz-tagging": tags}, 0.15) | self.some(rare, 0.04)

    def digests(self, body: bytes) -> dict[str, str]:
        claimed = body + b"x" * self.chance(0.2)
        sums = [
            ("content-md5", hashlib.md5(claimed).digest()),
            ("x-amz-checksum-crc32", zlib.crc32(claimed).to_bytes(4)),
            ("x-amz-checksum-sha256", hashlib.sha256(claimed).digest()),
        ]
        return {name: digest(value) for name, value in self.rng.sample(sums, self.chance(0.3))}

    def conditions(self, key: str, prefix: str = "") -> dict[str, str]:
        """At most one condition on the entity tag, and one on the time."""
        etag = self.etags.get(key, '"0"')
        etags = [etag, etag, etag.strip('"'), '"other"', "*", "no tag"]
        # The servers' clocks may be a second apart, so each gets its own time of the present object.
        head = self.send("HeadObject", "HEAD", key) if self.chance(0.1) else {}
        times = [head["alias"]] if head.get("status") == "200" else TIMES
        choices = {self.rng.choice(["if-match", "if-none-match"]): etags}
        choices[self.rng.choice(["if-modified-since", "if-unmodified-since"])] = times
        return {prefix + name: value for name, value in self.some(choices, 0.2).items()}

    def put(self) -> None:
        key = self.rng.choice(ODD_KEYS) if self.chance(0.02) else self.key()
        body = b"" if key.endswith("/") else self.contents()
        conditions = {"if-none-match": ["*"], "if-match": [self.etags.get(key, '"0"'), '"other"']}
        headers = self.attributes() | self.digests(body) | self.some(conditions, 0.06)
        self.send("PutObject", "PUT", key, {}, headers, body)

    def post(self) -> None:
        answers = {"success_action_status": ["200", "201", "204"], "success_action_redirect": ["http://app.test/?a=1"]}
        fields = self.some(STORED | METADATA | answers | {"acl": ["private"]}, 0.15)
        key = self.key().rstrip("/")
        self.send("PostObject", "POST", key, {}, fields, self.contents())

    def get(self) -> None:
        key = self.key()
        query = self.some({f"response-{name}": values for name, values in STORED.items()}, 0.02)
        query |= self.some({"partNumber": ["1", "2"], "versionId": ["null"]}, 0.03)
        headers = self.some({"range": [f"bytes={span}" for span in RANGES], "x-amz-checksum-mode": ["ENABLED"]}, 0.3)
        call, method = self.rng.choice([("GetObject", "GET"), ("GetObject", "GET"), ("HeadObject", "HEAD")])
        self.send(call, method, key, query, headers | self.conditions(key))

    def describe(self) -> None:
        names = ",".join(self.rng.sample(["ETag", "ObjectSize", "StorageClass", "Checksum"], 2))
        self.send("GetObjectAttributes", "GET", self.key(), {"attributes": ""}, {"x-amz-object-attributes": names})

    def source(self) -> dict[str, str]:
        key = self.key()
        name = self.rng.choice(["", "/"]) + quote(f"{self.bucket}/{key}")
        return {"x-amz-copy-source": name} | self.conditions(key, "x-amz-copy-source-")

    def copy(self) -> None:
        directives = {f"x-amz-{name}-directive": ["COPY", "REPLACE", "REPLACE"] for name in ("metadata", "tagging")}
        key = self.key().rstrip("/")
        headers = self.source() | self.some(directives, 0.4) | self.attributes()
        # Amazon defines the tags of a copy only together with their directive.
        if headers.get("x-amz-tagging-directive") != "REPLACE":
            headers.pop("x-amz-tagging", None)
        self.send("CopyObject", "PUT", key, {}, headers)

    def delete(self) -> None:
        self.send("DeleteObject", "DELETE", self.key())

    def delete_many(self) -> None:
        objects = [element("Object", text("Key", key)) for key in self.rng.sample(self.keys, self.rng.randint(1, 2))]
        body = element("Delete", *objects, text("Quiet", self.rng.choice(["true", "false"]))).encode()
        self.send("DeleteObjects", "POST", "", {"delete": ""}, md5(body), body)

    def listing(self) -> None:
        choices = {"prefix": PREFIXES, "delimiter": ["/", "/", "/", ""], "encoding-type": ["url"]}
        query = self.some(choices | {"max-keys": ["0", "1", "2", "2", "3", "5000", "-1"]}, 0.4)
        if self.chance(0.15):
            self.send("ListObjectVersions", "GET", "", query | {"versions": ""})
        elif self.chance(0.4):
            self.send("ListObjects", "GET", "", query | self.some({"marker": self.keys}, 0.3))
        else:
            query |= {"list-type": "2"} | self.some({"start-after": self.keys, "fetch-owner": ["true"]}, 0.2)
            page = self.send("ListObjectsV2", "GET", "", query)
            while "/ListBucketResult/NextContinuationToken" in page:
                page = self.send("ListObjectsV2", "GET", "", query | {"continuation-token": page["alias"]})

    def tags(self) -> None:
        kind, key = ("Object", self.key()) if self.chance(0.8) else ("Bucket", "")
        method = self.rng.choice(["GET", "GET", "PUT", "PUT", "DELETE"])
        tags = [
            element("Tag", text("Key", name), text("Value", value)) for name, value in self.rng.choice(TAGS).items()
        ]
        body = element("Tagging", element("TagSet", *tags)).encode() if method == "PUT" else b""
        self.send(f"{method.title()}{kind}Tagging", method, key, {"tagging": ""}, {}, body)

    def upload(self) -> None:
        if not self.uploads or self.chance(0.1):
            key = self.key().rstrip("/")
            begun = self.send("CreateMultipartUpload", "POST", key, {"uploads": ""}, self.attributes())
            if begun["status"] == "200":
                self.uploads[begun["alias"]] = (key, {})
            return

        alias = self.rng.choice(list(self.uploads))
        key, parts = self.uploads[alias]
        query, choice = {"uploadId": "unknown" if self.chance(0.03) else alias}, self.rng.random()
        if choice < (0.5 if parts else 0.9):
            self.put_part(key, query, parts)
        elif choice < 0.6:
            # A marker at the last part makes MinIO exit.
            markers = ["0", *map(str, sorted(parts)[:-1])]
            page = self.some({"max-parts": ["1", "2"], "part-number-marker": markers}, 0.3)
            self.send("ListParts", "GET", key, query | page)
        elif choice < 0.67:
            # MinIO finds uploads only by their whole key.
            self.send("ListMultipartUploads", "GET", "", {"uploads": "", "prefix": key})
        else:
            if choice < 0.72:
                ended = self.send("AbortMultipartUpload", "DELETE", key, query)
            else:
                ended = self.complete(key, query, parts)
            if ended["status"] < "300":
                del self.uploads[alias]

    def put_part(self, key: str, query: dict[str, str], parts: dict[int, str]) -> None:
        number = self.rng.choices([1, 2, 3, 10_000, 10_001], [6, 4, 1, 1, 0.3])[0]
        query["partNumber"] = str(number)
        if self.chance(0.25):
            span = self.some({"x-amz-copy-source-range": ["bytes=0-0", "bytes=2-5", "bytes=0-100000", "bytes=2-"]}, 0.4)
            etag = self.send("UploadPartCopy", "PUT", key, query, self.source() | span).get("/CopyPartResult/ETag")
        else:
            is_large = number == 1 and self.chance(0.15)
            body = self.rng.randbytes(PART_BYTES) if is_large else self.contents()
            etag = self.send("UploadPart", "PUT", key, query, {}, body, "header" * is_large).get("etag")
        if etag:
            parts[number] = etag

    def complete(self, key: str, query: dict[str, str], parts: dict[int, str]) -> Fields:
        named = sorted(parts.items())
        named = self.rng.choice([named, named, named[-1:], named[-1:], named[::-1], [(1, '"00"')]])
        listed = [element("Part", text("PartNumber", number), text("ETag", etag)) for number, etag in named]
        body = element("CompleteMultipartUpload", *listed).encode()
        return self.send("CompleteMultipartUpload", "POST", key, query, self.some({"if-none-match": ["*"]}, 0.1), body)

    def acl(self) -> None:
        kind, key = ("Object", self.key()) if self.chance(0.7) else ("Bucket", "")
        if self.chance(0.5):
            self.send(f"Get{kind}Acl", "GET", key, {"acl": ""})
        else:
            acl = "public-read" if self.chance(0.2) else "private"
            self.send(f"Put{kind}Acl", "PUT", key, {"acl": ""}, {"x-amz-acl": acl})

    def policy(self) -> None:
        method = self.rng.choice(["GET", "PUT", "PUT", "PUT", "DELETE"])
        arn, prefix = f"arn:aws:s3:::{self.bucket}", self.rng.choice(["", "", "d/", "pub/"])
        grants = [
            {"Action": ["s3:GetObject"], "Resource": [f"{arn}/{prefix}*"]},
            {"Action": ["s3:ListBucket"], "Resource": [arn]},
            {"Action": ["s3:GetBucketLocation"], "Resource": [arn]},
            {"Action": ["s3:PutObject"], "Resource": [f"{arn}/{prefix}*"]},
            {"Action": ["s3:DeleteObject"], "Resource": [f"{arn}/{prefix}*"]},
        ]
        chosen = grants[:1] + [grant for grant in grants[1:] if self.chance(0.3)]
        statements = [{"Effect": "Allow", "Principal": {"AWS": ["*"]}, **grant} for grant in chosen]
        body = json.dumps({"Version": "2012-10-17", "Statement": statements}).encode() if method == "PUT" else b""
        self.send(f"{method.title()}BucketPolicy", method, "", {"policy": ""}, {}, body)

    def lifecycle(self) -> None:
        method = self.rng.choice(["GET", "PUT", "DELETE"])
        rule = [text("ID", "rule"), text("Status", "Enabled"), element("Filter", text("Prefix", "d/"))]
        rule.append(element("Expiration", text("Days", self.rng.choice([1, 30]))))
        body = element("LifecycleConfiguration", element("Rule", *rule)).encode() if method == "PUT" else b""
        self.send(f"{method.title()}BucketLifecycle", method, "", {"lifecycle": ""}, md5(body), body)

    def about_bucket(self) -> None:
        if self.chance(0.1):
            self.compare(Request("ListBuckets", "GET", "", signature=self.rng.choice(["header", "url", "none"])))
        call, method, parameter = self.rng.choice(
            [
                ("HeadBucket", "HEAD", ""),
                ("CreateBucket", "PUT", ""),
                ("DeleteBucket", "DELETE", ""),
                ("GetBucketLocation", "GET", "location"),
                ("GetBucketVersioning", "GET", "versioning"),
                ("GetBucketEncryption", "GET", "encryption"),
                ("GetBucketCors", "GET", "cors"),
                ("GetObjectLockConfiguration", "GET", "object-lock"),
            ]
        )
        self.send(call, method, "", {parameter: ""} if parameter else {})
