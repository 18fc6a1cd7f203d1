"""The differences between MinIO and synod that remain. `s3-differences.md` has a row for each, under the same name."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from urllib.parse import unquote, unquote_plus

from s3_wire import Fields, Request

READ = "GetObject|HeadObject"
COPY = "CopyObject|UploadPartCopy"
LIST = "ListObjects|ListObjectsV2|ListObjectVersions"
ANY, ABSENT = ".*", ""
# Errors about the request itself, and about the caller or the stored state.
INPUT_ERROR, STATE_ERROR = "(400|416|501).*", "(304|403|404|412).*"
# The answers to a request whose form synod accepts. Rights, conditions or a missing object can still refuse it.
ACCEPTED = "20[04]|30[34]|(403|404|412).*"
# The invalid values that the sequences send, as they appear in the text of a request.
INVALID = r"bytes=-0|'NONE'|'max-keys': '-1'|'10001'|&10=v|<Key>10<|v{257}|form-data|^(Get|Head).*partNumber|^Complete"


@dataclass
class Difference:
    """One field of two responses. A missing field is empty. The field `status` includes the error's code."""

    request: Request
    # The whole responses of MinIO and of synod.
    expected: Fields
    response: Fields
    # The call that has stored the request's object.
    stored_by: str
    field: str

    @property
    def minio(self) -> str:
        return self.expected.get(self.field, "")

    @property
    def synod(self) -> str:
        return self.response.get(self.field, "")


@dataclass
class Case:
    """Regular expressions for the whole of a call, a field and its two values, and for a part of the request's text."""

    call: str
    field: str
    minio: str
    synod: str
    request: str = ""
    holds: Callable[[Difference], bool] = lambda _: True

    def covers(self, found: Difference) -> bool:
        texts = [
            found.request.call,
            found.field.split("Result/")[-1],
            found.minio,
            found.synod,
        ]
        patterns = [self.call, self.field, self.minio, self.synod]
        return (
            all(
                re.fullmatch(pattern, text, re.DOTALL)
                for pattern, text in zip(patterns, texts, strict=True)
            )
            and re.search(self.request, str(found.request)) is not None
            and self.holds(found)
        )


def is_equal_after(change: Callable[[str], str]) -> Callable[[Difference], bool]:
    return lambda found: change(found.minio) == change(found.synod)


def is_outside_prefix(found: Difference) -> bool:
    query = found.request.query
    return not query.get("marker", query.get("start-after", "")).startswith(
        query.get("prefix", "")
    )


def is_retagging(found: Difference) -> bool:
    """Whether a request copies an object to itself, and replaces its tags but not its metadata."""
    request = found.request
    replaces = [
        request.headers.get(f"x-amz-{name}-directive") == "REPLACE"
        for name in ("tagging", "metadata")
    ]
    source = unquote(request.headers["x-amz-copy-source"]).removeprefix("/")
    return replaces == [True, False] and source == f"{request.bucket}/{request.key}"


def is_stored_by(*calls: str) -> Callable[[Difference], bool]:
    return lambda found: found.stored_by in calls


def is_error(found: Difference) -> bool:
    return found.field != "status" and found.response["status"] >= "4"


def is_last_page(found: Difference) -> bool:
    return any(
        name.endswith("/IsTruncated") and text == "false"
        for name, text in found.response.items()
    )


def is_full_last_page(found: Difference) -> bool:
    entries = [
        text
        for name, text in found.response.items()
        if name.endswith(("/Key", "/CommonPrefixes/Prefix"))
    ]
    return is_last_page(found) and str(
        len(" | ".join(entries).split(" | "))
    ) == found.request.query.get("max-keys")


ALLOWED = {
    # Requests that only one accepts.
    "a key with `//`, `..` or a long segment": [
        Case(
            "PutObject",
            "status",
            "400 XMinioInvalid.*",
            ACCEPTED,
            r"'x//y'|'x/\.\./y'|k{256}",
        ),
    ],
    "a part copied from a key that ends with `/`": [
        Case(
            "UploadPartCopy",
            "status",
            "400 XMinioInvalidObjectName",
            ACCEPTED,
            r"source': '[^']*/'",
        ),
    ],
    "a tag that is not ASCII": [
        Case(
            ANY,
            "status",
            "400 (InvalidTag|MalformedXML)",
            ACCEPTED,
            r"%C3%A9=%C3%BC|<Key>\\xc3",
        ),
    ],
    "making a bucket that exists": [
        Case("CreateBucket", "status", "409 BucketAlreadyOwnedByYou", "200")
    ],
    "the ACL `public-read`": [
        Case(
            "Put.*Acl",
            "status",
            "501 NotImplemented",
            "200|404 NoSuchKey",
            "public-read",
        )
    ],
    "a form without a signature": [
        Case("PostObject", "status", "400 AuthorizationQuery.*", ACCEPTED, r"\(none")
    ],
    "a marker outside the prefix": [
        Case(LIST, "status", "501 NotImplemented", "200", holds=is_outside_prefix)
    ],
    "a reversed range": [
        Case(READ, "status", "416( InvalidRange)?", ACCEPTED, "bytes=5-2")
    ],
    "`If-Match` in a put to a missing key": [
        Case("PutObject", "status", "200", "404 NoSuchKey", "if-match")
    ],
    "aborting an unknown upload": [
        Case("AbortMultipartUpload", "status", "204", "404 NoSuchUpload", "'unknown'")
    ],
    "a copy to itself that replaces only the tags": [
        Case(
            "CopyObject",
            "status",
            "200|400 (InvalidTag|BadRequest)",
            "400 InvalidRequest",
            holds=is_retagging,
        ),
    ],
    "listing versions without a signature": [
        Case("ListObjectVersions", "status", "200", "403 .*", r"\(none")
    ],
    "some calls for a missing bucket": [
        Case(
            "GetObjectLockConfiguration|PutBucketLifecycle",
            "status",
            ANY,
            "404 NoSuchBucket",
            " /missing/",
        ),
        Case(
            LIST,
            "status",
            "200",
            "404 NoSuchBucket",
            " /missing/.*(token|max-keys': '0)",
        ),
    ],
    "a region such as `US` in a form or with signed chunks": [
        Case(
            ANY,
            "status",
            ANY,
            "400 InvalidRequest",
            r"^PostObject \(\w+, US|\(chunks, US",
        ),
    ],
    "a form whose `Expires` is no date": [
        Case("PostObject", "status", ANY, "400 InvalidArgument", "'expires': '(0|-1)")
    ],
    # Other statuses and codes.
    "conditions on both the entity tag and the time": [
        Case(
            f"{READ}|{COPY}",
            "status",
            "20[06]|304|41[26].*",
            "20[06]|304|41[26].*",
            "if-(none-)?match.*-since",
        ),
    ],
    "the last bytes of an empty object": [
        Case(
            READ,
            "status",
            "206",
            "200",
            "bytes=-|partNumber",
            lambda found: found.response["content-length"] == "0",
        ),
    ],
    "`partNumber` beyond the object's parts": [
        Case(
            READ,
            "status",
            "206|416( InvalidPartNumber)?",
            "400( InvalidPart)?",
            "'partNumber': '2'",
        ),
    ],
    "`partNumber` with an invalid range": [
        Case(
            READ,
            "status",
            "400( InvalidRequest)?",
            f"206|{ACCEPTED}",
            "partNumber.*bytes=(x|5-2|0-1,3-4)",
        ),
        # Without the range, a part beyond the object's is the next fault.
        Case(
            READ,
            "status",
            "400 InvalidRequest",
            "400 InvalidPart",
            "'partNumber': '2'.*bytes=(x|5-2|0-1,3-4)",
        ),
    ],
    "a bulk delete without any right": [
        Case("DeleteObjects", "status", "200", "403 AccessDenied", r"\(none")
    ],
    "the tags of a missing key, without a right": [
        Case(".*ObjectTagging", "status", "404 .*", "403 .*", r"\((none|wrong)")
    ],
    "the version `null` of a missing key": [
        Case(READ, "status", "404 NoSuchVersion", "404 NoSuchKey", "versionId")
    ],
    "an empty set of a bucket's tags": [
        Case(
            "GetBucketTagging",
            "status",
            "200",
            "404 NoSuchTagSet",
            holds=lambda found: len(found.expected) == 2,
        ),
    ],
    "too many or too long tags": [
        Case(
            ANY,
            "status",
            "400 (BadRequest|MalformedXML)",
            "400 InvalidTag",
            "&10=v|<Key>10<|v{257}",
        ),
    ],
    "a wrong checksum": [
        Case("PutObject", "status", "400 XAmzContentChecksumMismatch", "400 BadDigest")
    ],
    "a completion without parts": [
        Case(
            "CompleteMultipartUpload",
            "status",
            "400 InvalidRequest",
            "400 MalformedXML",
            "Upload></Complete",
        ),
    ],
    "a copied range beyond the source": [
        Case("UploadPartCopy", "status", "400 InvalidArgument", "416 .*", "range")
    ],
    "a multipart upload of the type `multipart/form-data`": [
        Case(
            "CreateMultipartUpload",
            "status",
            "400 InvalidRequest",
            "501 NotImplemented",
            "form-data",
        ),
    ],
    "a request with two faults": [
        Case(ANY, "status", INPUT_ERROR, STATE_ERROR, INVALID),
        Case(ANY, "status", STATE_ERROR, INPUT_ERROR, INVALID),
        Case(
            f"{READ}|UploadPartCopy",
            "status",
            "416.*",
            "304|412.*",
            "range.*if-|if-.*range",
        ),
        Case("PutObject", "status", "412 .*", "400 BadDigest"),
        # MinIO refuses a key or tag that synod takes, and the request has another fault.
        Case(
            ANY,
            "status",
            "400 (InvalidTag|XMinioInvalid.*)",
            "400 BadDigest",
            "content-md5|x-amz-checksum",
        ),
        Case(ANY, "status", "400 (InvalidTag|XMinioInvalid.*)", INPUT_ERROR, INVALID),
        Case(
            "UploadPartCopy",
            "status",
            "400 XMinioInvalidObjectName",
            INPUT_ERROR,
            "source-range",
        ),
        Case(
            "PostObject",
            "status",
            "400 AuthorizationQuery.*",
            "400 InvalidArgument",
            "'expires': '(0|-1)",
        ),
        Case(
            "PutObject",
            "status",
            "400 (BadDigest|XAmzContentChecksumMismatch)",
            "404 NoSuchKey",
            "if-match",
        ),
        Case(ANY, "status", "4.*", "404 NoSuchUpload", "'unknown'"),
        Case(ANY, "status", INPUT_ERROR, "404 NoSuchBucket", " /missing/"),
        Case("PutObject", "status", "404 NoSuchBucket", "400 BadDigest", " /missing/"),
    ],
    # Other headers and elements.
    "the headers of an error": [
        Case(ANY, ANY, ANY, ABSENT, holds=is_error),
        Case("Head.*", "content-type", ANY, "application/xml", holds=is_error),
        Case(READ, "content-range", ABSENT, r"bytes \*/\d+"),
    ],
    "the header `ETag` after a copy or a completion": [
        Case("CopyObject|CompleteMultipartUpload", "etag", ".+", ABSENT)
    ],
    "the ETag of the copy of a multipart object": [
        Case("CopyObject", "ETag", r'"\w+"', r'"\w+-\d+"')
    ],
    "checksums of copies and parts, and their type": [
        Case(f"{READ}|PutObject", "x-amz-checksum-type", ABSENT, "FULL_OBJECT"),
        Case(
            READ,
            "x-amz-checksum-(crc32|sha256)",
            ABSENT,
            ".+",
            holds=is_stored_by("CopyObject"),
        ),
        Case(READ, "x-amz-checksum-(crc32|sha256)", ABSENT, ".+", "partNumber"),
        Case("GetObjectAttributes", ".*/ChecksumType", ABSENT, "FULL_OBJECT"),
        Case(
            "GetObjectAttributes",
            ".*/Checksum/.*",
            ABSENT,
            ".+",
            holds=is_stored_by("CopyObject"),
        ),
        Case("CopyObject", "Checksum.*", ABSENT, ".+"),
        Case("CopyObject", "x-amz-checksum-(crc32|sha256)", ".+", ABSENT),
    ],
    "a form without a type": [
        Case(
            READ,
            "content-type",
            "application/octet-stream|text/plain",
            "binary/octet-stream",
            holds=is_stored_by("PostObject", "CopyObject"),
        ),
    ],
    "`Expires` that is no date, or is copied": [
        Case(READ, "expires", ABSENT, "0|-1"),
        Case(READ, "expires", ABSENT, ".+", holds=is_stored_by("CopyObject")),
    ],
    "`response-…` parameters in a 304": [
        Case(
            READ,
            "expires|cache-control",
            ANY,
            ".+",
            "response-",
            lambda found: found.response["status"] == "304",
        ),
    ],
    "metadata that is not ASCII": [
        Case(READ, "x-amz-meta-a", "é", r"=\?UTF-8\?B\?w6k=\?=")
    ],
    "the class `REDUCED_REDUNDANCY`": [
        Case(READ, "x-amz-storage-class", "REDUCED_REDUNDANCY", ABSENT),
        Case(
            ANY,
            ".*StorageClass",
            ANY,
            ANY,
            "",
            is_equal_after(lambda text: text.replace("REDUCED_REDUNDANCY", "STANDARD")),
        ),
    ],
    "the header `x-amz-expiration`": [Case(ANY, "x-amz-expiration", ".+", ABSENT)],
    "the size 0 in `GetObjectAttributes`": [
        Case("GetObjectAttributes", ".*/ObjectSize", ABSENT, "0")
    ],
    "escapes in listings and URLs": [
        Case(
            LIST,
            ".*(Key|Prefix|Marker|StartAfter)",
            ANY,
            ANY,
            "encoding-type",
            is_equal_after(unquote_plus),
        ),
        Case(
            "ListObjects",
            "Prefix",
            ANY,
            ANY,
            "encoding-type",
            lambda found: unquote_plus(found.minio) == found.synod,
        ),
        Case(
            "PostObject|CompleteMultipartUpload",
            ".*[lL]ocation",
            ANY,
            ANY,
            "",
            is_equal_after(unquote),
        ),
    ],
    "the markers of the next page": [
        Case(
            LIST,
            "Next(Key)?Marker",
            ".+minio_cache.+",
            ".+",
            "",
            is_equal_after(lambda text: unquote_plus(text).split("[minio")[0]),
        ),
        Case("ListObjectVersions", "NextVersionIdMarker", ABSENT, "null"),
        Case(LIST, "IsTruncated|Next.*", ".+", "false|", holds=is_full_last_page),
        Case("ListParts", "NextPartNumberMarker", "0", ANY, holds=is_last_page),
    ],
    "`max-keys=0` with a marker": [
        Case(
            LIST,
            "(?!status).*",
            ".+",
            "|0|false",
            "'max-keys': '0'.*(marker|start-after)",
        )
    ],
    "the default size of a page of parts or uploads": [
        Case("List.*", "MaxParts|MaxUploads", "10000", "1000")
    ],
    "owners in ACLs and open uploads": [
        Case(
            "Get.*Acl|ListMultipartUploads",
            ".*/(ID|DisplayName|StorageClass)",
            ABSENT,
            ".+",
        ),
        Case(
            "Get.*Acl",
            ".*/Grantee/Type|content-type",
            "CanonicalUser|text/plain.*",
            "|application/xml",
        ),
    ],
    "an ACL under a policy": [
        Case("Get.*Acl", ".*/URI", ABSENT, ".*#bucket-policy"),
        Case(
            "Get.*Acl",
            ".*/Permission",
            "FULL_CONTROL",
            ANY,
            "",
            lambda found: "#bucket-policy" in str(found.response),
        ),
    ],
    "the headers of `HeadBucket`": [
        Case("HeadBucket", "x-amz-bucket-region", ABSENT, "us-east-1"),
        Case("HeadBucket", "content-type", "application/xml", ABSENT),
    ],
}
