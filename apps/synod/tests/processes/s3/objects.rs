//! Objects, uploads and lifecycle rules, and the files that they are.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use super::{S3, elements, sign, start};
use crate::cluster::until;
use crate::preload::ShiftedClock;

#[tokio::test]
async fn an_object_is_a_file_and_survives_its_node() {
    let (mut cluster, s3) = start(3, "").await;
    let large = "0123456789".repeat(900_000);
    s3.done("PUT /box/a/small hello").await;
    s3.done(&format!("PUT /box/a/large {large}")).await;
    assert_eq!(
        cluster.synod_with_long_timeout(&["fs", "cat", "/buckets/box/a/small"]).out,
        "hello"
    );
    std::fs::write(cluster.path("local"), "from a command").unwrap();
    cluster.synod_with_long_timeout(&["fs", "put", "local", "/buckets/box/a.txt"]);

    cluster.kill(1);
    let s3 = S3::at(&cluster.https[1]).await;
    assert_eq!(
        elements(&s3.eventually("GET /box").await.body, "Key"),
        ["a.txt", "a/large", "a/small"]
    );
    assert_eq!(s3.eventually("GET /box/a.txt").await.body, "from a command");
    assert!(s3.eventually("GET /box/a/large").await.body == large);
    let small = s3.eventually("GET /box/a/small").await;
    assert_eq!(
        (small.header("etag"), &*small.body),
        ("\"5d41402abc4b2a76b9719d911017c592\"", "hello")
    );
    let part = s3.send("GET /box/a/large", &[("range", "bytes=-3")]).await;
    assert_eq!((part.status, &*part.body), (206, "789"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_resumed_download_never_mixes_two_objects() {
    let (_cluster, s3) = start(1, "").await;
    let old = s3.done("PUT /box/k aaaa").await.header("etag").to_owned();
    let new = s3.done("PUT /box/k bbbb").await.header("etag").to_owned();
    let time = s3.done("GET /box/k").await.header("last-modified").to_owned();
    for (validator, expected) in [
        (&*old, (200, "bbbb")),
        ("Thu, 01 Jan 2015 00:00:00 GMT", (200, "bbbb")),
        (&*new, (206, "bb")),
        (&*time, (206, "bb")),
    ] {
        let rest = s3.send("GET /box/k", &[("range", "bytes=2-"), ("if-range", validator)]).await;
        assert_eq!((rest.status, &*rest.body), expected, "{validator}");
    }

    let both = format!("{old}, {new}");
    assert_eq!(s3.send("GET /box/k", &[("if-match", &both)]).await.status, 200);
    assert_eq!(s3.send("GET /box/k", &[("if-none-match", &both)]).await.status, 304);
    assert_eq!(
        s3.send("PUT /box/k c", &[("if-none-match", &both)]).await.code(),
        "InvalidArgument"
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_put_that_fails_leaves_the_old_object() {
    let (_cluster, s3) = start(1, "").await;
    let etag = s3.done("PUT /box/k old").await.header("etag").to_owned();
    for body in ["new".to_owned(), "n".repeat(200_000)] {
        let request = format!("PUT /box/k {body}");
        for (header, code) in [
            (("if-none-match", "*"), "PreconditionFailed"),
            (("if-match", "\"0123\""), "PreconditionFailed"),
            (("content-md5", "AAAAAAAAAAAAAAAAAAAAAA=="), "BadDigest"),
            (("x-amz-checksum-crc32", "AAAAAA=="), "BadDigest"),
            (("x-amz-content-sha256", &*"0".repeat(64)), "XAmzContentSHA256Mismatch"),
            (("x-amz-server-side-encryption", "AES256"), "NotImplemented"),
            (("x-amz-object-lock-mode", "GOVERNANCE"), "NotImplemented"),
        ] {
            assert_eq!(s3.send(&request, &[header]).await.code(), code, "{header:?}");
        }

        // The client ends its connection before the last byte.
        let mut stream = std::net::TcpStream::connect(&s3.address).unwrap();
        stream.write_all(sign(&request, &[], s3.keys.as_ref()).split_last().unwrap().1).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        stream.read_to_end(&mut Vec::new()).ok();
        assert_eq!(s3.done("GET /box/k").await.body, "old");
    }
    assert_eq!(s3.send("PUT /box/k new", &[("if-match", &etag)]).await.status, 200);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_upload_of_one_short_part_gets_no_chunk_of_its_own() {
    let (cluster, s3) = start(1, "").await;
    for key in ["a", "b", "c", "d"] {
        let begun = s3.done(&format!("POST /box/{key}?uploads=")).await.body;
        let id = elements(&begun, "UploadId")[0];
        let stored = s3.done(&format!("PUT /box/{key}?partNumber=1&uploadId={id} {key}")).await;
        let part = format!("<PartNumber>1</PartNumber><ETag>{}</ETag>", stored.header("etag"));
        let parts =
            format!("<CompleteMultipartUpload><Part>{part}</Part></CompleteMultipartUpload>");
        s3.done(&format!("POST /box/{key}?uploadId={id} {parts}")).await;
        assert_eq!(s3.done(&format!("GET /box/{key}")).await.body, key);
    }
    // The leader may have written one pack meanwhile.
    assert!(crate::fs::faults::chunk_files(&cluster, 1).len() <= 1);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn parts_of_any_size_are_joined_without_a_copy() {
    let (cluster, s3) = start(1, "").await;
    let begun = s3.done("POST /box/k?uploads=").await.body;
    let id = elements(&begun, "UploadId")[0];
    let parts = ["a".repeat((5 << 20) + 1), "b".repeat(5 << 20), "c".into()];
    let mut named = String::new();
    for (number, part) in (1..).zip(&parts) {
        let stored = s3.done(&format!("PUT /box/k?partNumber={number}&uploadId={id} {part}")).await;
        named += &format!(
            "<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>",
            stored.header("etag")
        );
    }
    assert_eq!(s3.send("GET /box/k", &[]).await.code(), "NoSuchKey");

    let chunk_files = || crate::fs::faults::chunk_files(&cluster, 1).len();
    let before = chunk_files();
    let complete = format!(
        "POST /box/k?uploadId={id} <CompleteMultipartUpload>{named}</CompleteMultipartUpload>"
    );
    // A client that has missed the answer repeats its request.
    assert_eq!(s3.done(&complete).await.body, s3.done(&complete).await.body);
    assert_eq!(s3.send("PUT /box/copy", &[("x-amz-copy-source", "/box/k")]).await.status, 200);
    s3.done("DELETE /box/k").await;
    assert!(s3.done("GET /box/copy").await.body == parts.concat());
    assert!(chunk_files() <= before);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn lifecycle_rules_remove_old_objects_and_uploads() {
    let (_cluster, s3) = start(1, "s3.lifecycle_day_ms = 2000").await;
    let began = Instant::now();
    for request in ["PUT /box/logs/old 1", "PUT /box/kept 2", "POST /box/logs/begun?uploads="] {
        s3.done(request).await;
    }
    let actions = "<Expiration><Days>1</Days></Expiration><AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    let rule = format!(
        "<Rule><Filter><Prefix>logs/</Prefix></Filter><Status>Enabled</Status>{actions}</Rule>"
    );
    s3.done(&format!(
        "PUT /box?lifecycle= <LifecycleConfiguration>{rule}</LifecycleConfiguration>"
    ))
    .await;

    until("the object and the upload are gone", async || {
        let has_expired = elements(&s3.done("GET /box").await.body, "Key") == ["kept"];
        assert!(!has_expired || began.elapsed() >= Duration::from_secs(2));
        (has_expired && !s3.done("GET /box?uploads=").await.body.contains("begun")).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_member_that_starts_with_its_clock_ahead_expires_nothing_early() {
    let (mut cluster, s3) = start(3, "s3.lifecycle_day_ms = 2000").await;
    for key in ["early", "late", "young"] {
        s3.done(&format!("PUT /box/{key} 1")).await;
    }
    cluster.kill(3);
    let clock = ShiftedClock::new(&cluster.path(""), 86_400);
    cluster.run_command(3, cluster.preloaded(&clock.library));
    cluster.ready().await;

    // Each deletion shows that the rules are being applied.
    for (prefix, left) in [("early", 2), ("late", 1)] {
        let rules = expiration_rules([("young", 1_000), (prefix, 1)]);
        s3.eventually(&format!("PUT /box?lifecycle= {rules}")).await;
        until("the old object is gone", async || {
            (elements(&s3.eventually("GET /box").await.body, "Key").len() <= left).then_some(())
        })
        .await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    assert_eq!(elements(&s3.eventually("GET /box").await.body, "Key"), ["young"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_object_from_a_clock_that_was_behind_keeps_its_age_after_a_restart() {
    let (mut cluster, _) = start(1, "s3.lifecycle_day_ms = 2000").await;
    cluster.kill(1);
    let clock = ShiftedClock::new(&cluster.path(""), 0);
    cluster.run_command(1, cluster.preloaded(&clock.library));
    cluster.ready().await;
    S3::at(&cluster.https[0]).await.eventually("PUT /box/young 1").await;

    // The correction stays below the 15 minutes at which S3 would refuse this test's signatures.
    clock.set_ahead(840);
    let steps = cluster.path("node1/clock-steps");
    until("the step is recorded", async || steps.exists().then_some(())).await;
    cluster.kill(1);
    cluster.run_command(1, cluster.preloaded(&clock.library));
    cluster.ready().await;

    // The rules apply in order, so the deletion of the second object shows that the first was judged.
    let s3 = S3::at(&cluster.https[0]).await;
    s3.eventually("PUT /box/old 1").await;
    let rules = expiration_rules([("young", 400), ("old", 1)]);
    s3.eventually(&format!("PUT /box?lifecycle= {rules}")).await;
    let keys = async || elements(&s3.eventually("GET /box").await.body, "Key").join(" ");
    until("the old object is gone", async || (!keys().await.contains("old")).then_some(())).await;
    assert_eq!(keys().await, "young");
}

/// The XML of rules that each have a prefix and a number of days.
fn expiration_rules(rules: [(&str, u32); 2]) -> String {
    let rules = rules.map(|(prefix, days)| {
        format!("<Rule><Prefix>{prefix}</Prefix><Status>Enabled</Status><Expiration><Days>{days}</Days></Expiration></Rule>")
    });
    format!("<LifecycleConfiguration>{}</LifecycleConfiguration>", rules.concat())
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_quota_and_missing_features_are_named() {
    let (cluster, s3) = start(1, "").await;
    assert_eq!(
        cluster.synod_with_long_timeout(&["fs", "quota", "/buckets/box", "--bytes", "1K"]).code,
        Some(0)
    );
    assert_eq!(
        s3.send(&format!("PUT /box/k {}", "x".repeat(2_000)), &[]).await.code(),
        "QuotaExceeded"
    );
    for (parameter, name) in
        [("versioning", "versioning"), ("object-lock", "object lock"), ("encryption", "encryption")]
    {
        let refusal = s3.send(&format!("PUT /box?{parameter}= x"), &[]).await;
        assert!(refusal.status == 501 && refusal.body.contains(name), "{refusal:?}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn up_prints_keys_that_last_and_makes_buckets() {
    let dir = tempfile::tempdir().unwrap();
    let synod =
        |words: &str| crate::cluster::run(crate::cluster::synod(dir.path()).args(words.split(' ')));
    let keys = |out: &str| {
        out.lines().find(|line| line.contains("AWS_SECRET_ACCESS_KEY=")).map(str::to_owned)
    };
    let refused = synod("up s3 --buckets Photos");
    assert!(refused.code == Some(2) && refused.err.contains("no name for a bucket"), "{refused:?}");

    let mut node = crate::cluster::synod(dir.path());
    node.args(
        "node --check --id 1 --dir d --cluster 1 --hosts 127.0.0.1 --services kv,fs,s3".split(' '),
    );
    let digits = crate::cluster::run(
        node.envs([("SYNOD_NODE_S3_ACCESS_KEY", "123"), ("SYNOD_NODE_S3_SECRET_KEY", "12345678")]),
    );
    assert!(!digits.err.contains("12345678") && !digits.err.contains("secret"), "{digits:?}");

    let first = synod("up s3 --nodes 1 --port 0 --detach --buckets one,two");
    let buckets = synod("fs ls /buckets");
    let variables = first
        .out
        .split_whitespace()
        .filter_map(|word| word.split_once('='))
        .filter(|(name, _)| name.starts_with("AWS_"));
    let bench = crate::cluster::run(
        crate::cluster::synod(dir.path())
            .args(["bench", "s3", "--objects", "20", "--bucket", "one"])
            .envs(variables),
    );
    synod("down");
    let second = synod("up s3 --detach");
    synod("down");
    assert_eq!(bench.code, Some(0), "{first:?} {bench:?}");
    assert!(buckets.out.contains("two"), "{buckets:?}");
    assert!(keys(&first.out).is_some() && keys(&first.out) == keys(&second.out), "{second:?}");
    let mode = std::os::unix::fs::MetadataExt::mode(
        &dir.path().join("synod-data/node1.toml").metadata().unwrap(),
    );
    assert_eq!(mode & 0o077, 0);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn metadata_that_only_looks_encoded_is_refused() {
    let (_cluster, s3) = start(1, "").await;
    for value in ["=?=", "=?UTF-8?B?YQ==?= =?="] {
        assert_eq!(s3.send("PUT /box/k hello", &[("x-amz-meta-a", value)]).await.status, 400);
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_backup_is_restored_into_the_buckets_of_the_settings() {
    let (old, s3) = start(1, "").await;
    s3.send("PUT /box/k hello", &[("x-amz-meta-colour", "red")]).await;
    let file = old.path("saved").display().to_string();
    assert_eq!(old.synod_with_long_timeout(&["backup", &file]).code, Some(0));

    let dir = tempfile::tempdir().unwrap();
    old.synod(&["restore", &file, "--port", "0", "--dir", dir.path().to_str().unwrap()]);
    let mut new = crate::cluster::Cluster::adopt(dir);
    new.run_all();
    let s3 = S3::at(&new.https[0]).await;
    new.ready().await;
    for request in ["GET /box/k", "PUT /box/k new", "GET /box"] {
        assert_eq!(s3.send(request, &[]).await.status, 503, "{request} before the files are back");
    }
    new.synod_with_long_timeout(&["restore", &file, "--into", "cluster.toml"]).expect_code(0);
    assert_eq!(s3.eventually("GET /box/k").await.header("x-amz-meta-colour"), "red");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_copy_of_an_object_with_parts_has_the_checksum_of_its_contents() {
    // The CRC32 of `hello`.
    const SUM: &str = "NhCmhg==";
    let (_cluster, s3) = start(1, "").await;
    let algorithm = ("x-amz-checksum-algorithm", "CRC32");
    let begun = s3.send("POST /box/k?uploads=", &[algorithm]).await.body;
    let id = elements(&begun, "UploadId")[0];
    let put = format!("PUT /box/k?partNumber=1&uploadId={id} hello");
    let stored = s3.send(&put, &[("x-amz-checksum-crc32", SUM)]).await;
    let part = format!(
        "<PartNumber>1</PartNumber><ETag>{}</ETag><ChecksumCRC32>{SUM}</ChecksumCRC32>",
        stored.header("etag")
    );
    let parts = format!("<CompleteMultipartUpload><Part>{part}</Part></CompleteMultipartUpload>");
    let completed = s3.done(&format!("POST /box/k?uploadId={id} {parts}")).await.body;
    assert!(elements(&completed, "ChecksumCRC32")[0].ends_with("-1"));

    let source = ("x-amz-copy-source", "/box/k");
    for headers in [&[source][..], &[algorithm, source]] {
        assert_eq!(elements(&s3.send("PUT /box/copy", headers).await.body, "ChecksumCRC32"), [SUM]);
    }
}
