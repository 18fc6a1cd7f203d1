"""Signs and sends S3 requests, and reduces each response to fields that two servers can agree on."""

import base64
import contextlib
import hashlib
import hmac
import http.client
import json
import time
from dataclasses import dataclass, field
from urllib.parse import quote
from xml.etree import ElementTree

from s3_servers import KEY, SECRET

ALGORITHM = "AWS4-HMAC-SHA256"
# Headers about the connection and the server. The length is checked by reading the body, and compared for objects.
IGNORED_HEADERS = {
    *("date", "server", "connection", "transfer-encoding", "vary", "x-amz-request-id", "x-amz-id-2"),
    *("content-security-policy", "strict-transport-security", "x-content-type-options", "x-xss-protection"),
    *("x-ratelimit-limit", "x-ratelimit-remaining", "x-minio-error-code", "x-minio-error-desc"),
}
# Values that each server chooses for itself. Only their presence is compared.
OWN_VALUES = {"last-modified", "LastModified", "Initiated", "CreationDate", "ID", "DisplayName"}
# Values of that kind which later requests send back. Both servers' values get the same alias, such as `@3`.
ALIASED = {"UploadId", "NextContinuationToken", "last-modified"}

# The status with the error's code, each header, and each path of the XML with the texts of its elements.
Fields = dict[str, str]


@dataclass
class Request:
    call: str
    method: str
    bucket: str
    key: str = ""
    query: dict[str, str] = field(default_factory=dict)
    # The fields, in a form.
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    # One of header, chunks, url, wrong and none. A form has its signature in its fields.
    signature: str = "header"
    region: str = "us-east-1"

    def __str__(self) -> str:
        target = f"{self.method} /{self.bucket}/{self.key!r} {self.query} {self.headers}"
        return f"{self.call} ({self.signature}, {self.region}): {target} {self.body[:600]!r}"


def sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def encode(query: dict[str, str]) -> str:
    return "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(query.items()))


class Signer:
    """Signature version 4."""

    def __init__(self, request: Request) -> None:
        self.time = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        self.scope = f"{self.time[:8]}/{request.region}/s3/aws4_request"
        self.key = f"AWS4{'wrong' if request.signature == 'wrong' else SECRET}".encode()
        for part in self.scope.split("/"):
            self.key = hmac.digest(self.key, part.encode(), "sha256")

    def sign(self, *lines: str) -> str:
        return hmac.digest(self.key, "\n".join(lines).encode(), "sha256").hex()

    def request(self, method: str, path: str, query: dict[str, str], headers: dict[str, str]) -> str:
        lines = "".join(f"{name}:{' '.join(value.split())}\n" for name, value in sorted(headers.items()))
        payload = headers.get("x-amz-content-sha256", "UNSIGNED-PAYLOAD")
        canonical = "\n".join([method, path, encode(query), lines, ";".join(sorted(headers)), payload])
        return self.sign(ALGORITHM, self.time, self.scope, sha256(canonical.encode()))

    def chunks(self, body: bytes, signature: str) -> bytes:
        framed = b""
        for chunk in [body, b""] if body else [b""]:
            signature = self.sign(f"{ALGORITHM}-PAYLOAD", self.time, self.scope, signature, sha256(b""), sha256(chunk))
            framed += f"{len(chunk):x};chunk-signature={signature}\r\n".encode() + chunk + b"\r\n"
        return framed

    def form(self, request: Request) -> bytes:
        fields = {"key": request.key, **request.headers}
        if request.signature != "none":
            fields |= {"x-amz-algorithm": ALGORITHM, "x-amz-credential": f"{KEY}/{self.scope}", "x-amz-date": self.time}
            conditions = [{"bucket": request.bucket}, ["content-length-range", 0, 100_000]]
            conditions += [["eq", f"${name}", value] for name, value in fields.items()]
            policy = json.dumps({"expiration": "2100-01-01T00:00:00Z", "conditions": conditions})
            fields["policy"] = base64.b64encode(policy.encode()).decode()
            fields["x-amz-signature"] = self.sign(fields["policy"])
        start = "--boundary\r\nContent-Disposition: form-data; name="
        text = "".join(f'{start}"{name}"\r\n\r\n{value}\r\n' for name, value in fields.items())
        return f'{text}{start}"file"; filename="f"\r\n\r\n'.encode() + request.body + b"\r\n--boundary--\r\n"


class Server:
    def __init__(self, port: int) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=120)
        self.aliases: dict[str, str] = {}

    def send(self, request: Request, alias: str) -> Fields:
        """A value that the server chooses in this response becomes known as `alias`."""
        method, body, signer = request.method, request.body, Signer(request)
        path = quote(f"/{request.bucket}/{request.key}" if request.key else f"/{request.bucket}")
        query = {name: self.aliases.get(value, value) for name, value in request.query.items()}
        headers = {name: self.aliases.get(value, value) for name, value in request.headers.items()}
        headers["host"] = "s3.test"

        if request.call == "PostObject":
            path, body = f"/{request.bucket}", signer.form(request)
            headers = {"host": "s3.test", "content-type": "multipart/form-data; boundary=boundary"}
        elif request.signature == "url":
            query |= {"X-Amz-Algorithm": ALGORITHM, "X-Amz-Credential": f"{KEY}/{signer.scope}", "X-Amz-Expires": "600"}
            query |= {"X-Amz-Date": signer.time, "X-Amz-SignedHeaders": ";".join(sorted(headers))}
            query["X-Amz-Signature"] = signer.request(method, path, query, headers)
        elif request.signature != "none":
            headers |= {"x-amz-date": signer.time, "x-amz-content-sha256": sha256(body)}
            if request.signature == "chunks":
                headers["x-amz-content-sha256"] = f"STREAMING-{ALGORITHM}-PAYLOAD"
                headers["x-amz-decoded-content-length"] = str(len(body))
            signature = signer.request(method, path, query, headers)
            parts = f"Credential={KEY}/{signer.scope}, SignedHeaders={';'.join(sorted(headers))}, Signature={signature}"
            headers["authorization"] = f"{ALGORITHM} {parts}"
            body = signer.chunks(body, signature) if request.signature == "chunks" else body

        encoded = {name: value.encode() for name, value in headers.items()}
        self.connection.request(method, f"{path}?{encode(query)}".rstrip("?"), body or None, encoded)
        # A server may close the connection after it has refused a body, so each request has its own.
        with contextlib.closing(self.connection):
            return self.reduce(request, self.connection.getresponse(), alias)

    def reduce(self, request: Request, response: http.client.HTTPResponse, alias: str) -> Fields:
        body = response.read()
        status = str(response.status)
        values = [(name.lower(), value.encode("latin-1").decode()) for name, value in response.getheaders()]
        if request.call in ("GetObject", "HeadObject") and response.status < 300:
            values.append(("body", sha256(body)))
        else:
            values = [(name, value) for name, value in values if name not in ("content-length", "accept-ranges")]
            if body.startswith(b"<"):
                root = ElementTree.fromstring(body)
                if root.tag == "Error":
                    status += f" {root.findtext('Code')}"
                else:
                    values += [leaf for leaf in leaves(root, "") if not leaf[0].endswith("/Error/Message")]
            elif body:
                values.append(("body", json.dumps(json.loads(body), sort_keys=True)))

        fields = {"status": status}
        for name, value in values:
            last = name.split("/")[-1]
            if last in ALIASED and request.call != "ListMultipartUploads":
                self.aliases[alias] = value
            if last in OWN_VALUES or last.endswith("ContinuationToken"):
                value = "present"
            elif name == "location" and status == "303":
                value = "&".join(sorted(value.split("&")))
            elif "UploadId" in last:
                value = next((known for known, own in self.aliases.items() if own == value), value)
            if name not in IGNORED_HEADERS:
                fields[name] = f"{fields[name]} | {value}" if name in fields else value
        return fields


def leaves(element: ElementTree.Element, parent: str) -> list[tuple[str, str]]:
    """The paths and texts of the innermost elements. Clients treat an empty element like a missing one."""
    name = element.tag.split("}")[-1]
    # MinIO spells one root with a small letter. No client reads the root's name.
    path = f"{parent}/{name if parent else name[0].upper() + name[1:]}"
    children = [leaves(child, path) for child in element]
    # Tags have no order.
    if path.endswith("/TagSet"):
        children.sort()
    return [(path, element.text)] if element.text else [leaf for child in children for leaf in child]
