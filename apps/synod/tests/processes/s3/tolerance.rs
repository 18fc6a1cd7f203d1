//! Requests and responses as the clients of Amazon and MinIO expect them. `tests/s3/s3-compare` looks for more.

use super::{Keys, S3, elements, sign, sign_for, start};
use crate::cluster::until;

async fn begin(s3: &S3) -> String {
    elements(&s3.done("POST /box/a%20%C3%A9?uploads=").await.body, "UploadId")[0].into()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_upload_has_an_id_that_is_no_number_and_ends_with_a_url() {
    let (_cluster, s3) = start(1, "").await;
    let id = begin(&s3).await;
    assert!(id.starts_with('u'), "{id}");
    assert!(elements(&s3.done("GET /box?uploads=").await.body, "UploadId").contains(&&*id));

    // An upload from before the upgrade goes on under its old id.
    let part = s3.done(&format!("PUT /box/a%20%C3%A9?partNumber=1&uploadId={} x", &id[1..])).await;
    let named =
        format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", part.header("etag"));
    let complete = format!(
        "POST /box/a%20%C3%A9?uploadId={id} <CompleteMultipartUpload>{named}</CompleteMultipartUpload>"
    );
    let direct = s3.done(&complete).await.body;
    assert_eq!(elements(&direct, "Location"), ["http://127.0.0.1/box/a%20%C3%A9"]);
    let proxied = s3.send(&complete, &[("x-forwarded-proto", "https")]).await.body;
    assert_eq!(elements(&proxied, "Location"), ["https://127.0.0.1/box/a%20%C3%A9"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn unusual_headers_are_kept_and_invalid_conditions_are_ignored() {
    let (_cluster, s3) = start(1, "").await;
    let headers = [
        ("cache-control", "max-age=60"),
        ("content-disposition", "attachment; filename=\"résumé.pdf\""),
        ("expires", "0"),
        ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
        ("x-amz-tagging", "a=1"),
    ];
    assert_eq!(s3.send("PUT /box/k hello", &headers).await.status, 200);
    assert_eq!(s3.send("PUT /box/copy", &[("x-amz-copy-source", "/box/k")]).await.status, 200);
    let copy = s3.done("HEAD /box/copy").await;
    // The test's client reads headers as Latin-1.
    let disposition = String::from_iter(headers[1].1.bytes().map(char::from));
    assert_eq!((copy.header("expires"), copy.header("content-disposition")), ("0", &*disposition));
    assert_eq!(copy.header("x-amz-tagging-count"), "1");
    assert_eq!(s3.done("GET /box/k?response-expires=-1").await.header("expires"), "-1");

    for (header, status) in [
        (("if-modified-since", "yesterday"), 200),
        (("if-unmodified-since", "Thu, 1 Jan 2015 00:00:00 +0000"), 412),
        (("if-match", "no tag"), 412),
        (("range", "bytes=0-1,3-4"), 200),
    ] {
        assert_eq!(s3.send("GET /box/k", &[header]).await.status, status, "{header:?}");
    }
    let unchanged = s3.send("GET /box/k", &[("if-none-match", copy.header("etag"))]).await;
    assert_eq!(unchanged.status, 304);
    assert_eq!(
        (unchanged.header("cache-control"), unchanged.header("expires")),
        ("max-age=60", "0")
    );
    assert!(unchanged.header("last-modified").ends_with("GMT"));

    s3.done("PUT /box/a%0Db").await;
    assert_eq!(elements(&s3.done("GET /box?prefix=a").await.body, "Key"), ["a&#13;b"]);
    assert_eq!(s3.send("GET /box/a%0Db", &[("range", "bytes=-3")]).await.status, 200);
    assert_eq!(s3.done("GET /box/k?partNumber=1").await.header("content-range"), "bytes 0-4/5");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_request_is_repaired_only_if_its_signature_is_valid() {
    let (_cluster, s3) = start(1, "").await;
    let put = |region, headers: &[(&str, &str)], keys| {
        String::from_utf8(sign_for(region, "PUT /box/k hello", headers, keys)).unwrap()
    };
    let wrong_keys = Keys("test".into(), "wrong".into());
    let wrong_hash = "0".repeat(64);
    for region in ["US", "us-east-1"] {
        let valid = put(region, &[("expires", "0")], s3.keys.as_ref());
        let dated = [("expires", "0"), ("x-amz-date", "20150101T000000Z")];
        let hashed = [("expires", "0"), ("x-amz-content-sha256", &wrong_hash)];
        for (request, code) in [
            (put(region, &[("expires", "0")], Some(&wrong_keys)), "SignatureDoesNotMatch"),
            (valid.replace("expires:0", "expires:1"), "SignatureDoesNotMatch"),
            (valid.replace("/box/k", "/box/other"), "SignatureDoesNotMatch"),
            (valid.replace("expires:0", "expires:0\r\nx-amz-acl:public-read"), "AccessDenied"),
            (put(region, &dated, s3.keys.as_ref()), "RequestTimeTooSkewed"),
            (put(region, &hashed, s3.keys.as_ref()), "XAmzContentSHA256Mismatch"),
            (put(region, &[("expires", "0")], None), "AccessDenied"),
            (valid, ""),
        ] {
            assert_eq!(s3.exchange(request.as_bytes()).await.code(), code, "{request}");
        }
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_signature_cannot_be_stretched_to_another_request() {
    let (_cluster, s3) = start(1, "").await;
    s3.done("PUT /box/secret hidden").await;
    let valid = String::from_utf8(sign("PUT /box/k", &[], s3.keys.as_ref())).unwrap();
    let copy = valid.replace("host:", "x-amz-copy-source:/box/secret\r\nhost:");
    let listed = "SignedHeaders=x-amz-date;x-amz-copy-source,";
    for (request, code) in [
        (copy.replace(", Signature", "; x-amz-copy-source, Signature"), "AccessDenied"),
        (copy.replace("AWS4-HMAC-SHA256", listed), "InvalidRequest"),
        (copy.replace("AWS4-HMAC-SHA256", "é"), "InvalidRequest"),
        (valid.replace("=host;", "=host;host;"), "InvalidRequest"),
    ] {
        assert_eq!(s3.exchange(request.as_bytes()).await.code(), code, "{request}");
    }

    // The signature of a URL is also valid in a header, where nothing reads `X-Amz-Expires`.
    let link = "PUT /box/k?X-Amz-Credential=test&X-Amz-Expires=0";
    assert_eq!(s3.send(link, &[]).await.code(), "InvalidArgument");

    // The library must not get a form whose fields the server has not read.
    let field = |name| format!("--b\r\nContent-Disposition: form-data; name={name}\r\n\r\nk\r\n");
    let file = field("\"file\"; filename=\"f\"");
    let form = format!("POST /box {}{file}--b--\r\n", field("\"key\""));
    let headers =
        [("content-type", "multipart/form-data; boundary=b; a=\"é\""), ("authorization", "x")];
    assert_eq!(s3.exchange(&sign(&form, &headers, None)).await.code(), "MalformedPOSTRequest");
    assert_eq!(s3.send("GET /box/k", &[]).await.status, 404);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn minios_health_checks_follow_the_verdict_on_the_node() {
    let (mut cluster, s3) = start(2, "").await;
    let anyone = S3 { keys: None, ..s3.clone() };
    let checks =
        ["ready", "cluster", "cluster/read"].map(|name| format!("GET /minio/health/{name}"));
    for check in &checks {
        anyone.eventually(check).await;
    }
    assert_eq!(anyone.send("GET /minio/health/cluster?maintenance=true", &[]).await.status, 501);
    assert_eq!(s3.send("GET /minio/admin/v3/info", &[]).await.status, 501);
    // A bucket may have this name.
    s3.eventually("PUT /minio").await;
    s3.eventually("PUT /minio/health/live object").await;
    assert_eq!(s3.eventually("GET /minio/health/live").await.body, "object");

    cluster.kill(2);
    for check in &checks {
        let is_refused = async || (anyone.send(check, &[]).await.status == 503).then_some(());
        until("the node has lost its majority", is_refused).await;
    }
    anyone.done("HEAD /minio/health/live").await;
}
