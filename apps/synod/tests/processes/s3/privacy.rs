//! New buckets, copies and the folders of jobs are closed, and S3 shows no working file.

use std::io::Write;
use std::process::Stdio;

use super::access::policy;
use super::facts::Site;
use super::{S3, elements};
use crate::cluster::{Cluster, until};
use crate::fs::webhdfs;

fn mode(cluster: &Cluster, path: &str) -> String {
    let (_, answer) = webhdfs::json(cluster, "GET", &format!("{path}?op=GETFILESTATUS"));
    answer["FileStatus"]["permission"].as_str().unwrap().into()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_new_bucket_is_closed_whoever_makes_it() {
    let site = Site::start("").await;
    site.s3.done("PUT /plain").await;
    assert_eq!(site.s3.send("PUT /open", &[("x-amz-acl", "public-read")]).await.status, 200);
    assert!(site.is_public("open").await);
    site.done("synod fs mkdir /buckets/folder; echo 1 | synod fs put - /buckets/parent/d/f");
    assert_eq!(webhdfs::call(&site.cluster, "PUT", "/buckets/web/f?op=CREATE", "1").0, 201);
    for bucket in ["box", "plain", "open", "folder", "parent", "web"] {
        assert_eq!(mode(&site.cluster, &format!("/buckets/{bucket}")), "700", "{bucket}");
    }

    // Other directories are open, and so is a bucket that its owner has opened.
    let open = "/buckets/box?op=SETPERMISSION&permission=755";
    assert_eq!(webhdfs::call(&site.cluster, "PUT", open, "").0, 200);
    site.done("synod fs mkdir /buckets/box/d; synod fs mkdir /other/folder; synod backup saved");
    site.done("synod restore saved --into cluster.toml --only /buckets/box --to /buckets/again");
    for path in ["/buckets", "/buckets/box", "/buckets/again", "/buckets/parent/d", "/other/folder"]
    {
        assert_eq!(mode(&site.cluster, path), "755", "{path}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_unfinished_file_is_no_object_and_its_name_is_refused() {
    let site = Site::start("").await;
    let Site { cluster, s3, .. } = &site;
    s3.done(&format!("PUT /box?policy= {}", policy("s3:GetObject", "box/*"))).await;
    let mut put = cluster.command(&["fs", "put", "-", "/buckets/box/f"]);
    let mut put = put.stdin(Stdio::piped()).spawn().unwrap();
    put.stdin.as_mut().unwrap().write_all(b"secret").unwrap();
    let draft = until("the upload has begun", async || {
        let (_, listed) = site.shell("synod fs ls /buckets/box");
        listed.find(".put-").map(|start| listed[start..].trim().to_owned())
    });
    let draft = format!("/box/{}", draft.await);

    for listing in ["", "?list-type=2", "?versions=", "?delimiter=-"] {
        assert!(!s3.done(&format!("GET /box{listing}")).await.body.contains(".put"), "{listing}");
    }
    let anyone = S3 { keys: None, ..s3.clone() };
    assert_eq!(anyone.send(&format!("GET {draft}"), &[]).await.status, 403);
    assert_eq!(s3.send(&format!("HEAD {draft}"), &[]).await.status, 404);
    assert_eq!(s3.send("PUT /box/copy", &[("x-amz-copy-source", &draft)]).await.status, 404);
    for request in [
        format!("PUT {draft} 1"),
        format!("POST {draft}?uploads="),
        "PUT /box/.job-0123456789abcdef/f 1".into(),
    ] {
        assert_eq!(s3.send(&request, &[]).await.code(), "InvalidArgument", "{request}");
    }
    s3.done(&format!("DELETE {draft}")).await;
    assert_eq!(s3.send("DELETE /box", &[]).await.code(), "BucketNotEmpty");

    assert!(put.wait().unwrap().success());
    s3.done("PUT /box/.job-1/f 1").await;
    assert_eq!(elements(&s3.done("GET /box").await.body, "Key"), [".job-1/f", "f"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_folder_of_a_job_is_closed_and_is_no_object() {
    let site = Site::start("services = ['kv', 'fs', 's3', 'jobs']").await;
    let job = "synod job run --map false -i input -o synod:///buckets/box/out --run-on cluster";
    let (_, output) = site.shell(&format!("echo secret >input; {job} --env TOKEN=secret"));
    let (_, listed) = site.shell("synod fs ls /buckets/box");
    let folder = listed[listed.find(".job-").expect(&output)..].trim().trim_end_matches('/');

    for (name, expected) in [("", "700"), ("bundle-0", "600"), ("input-0", "600")] {
        assert_eq!(mode(&site.cluster, &format!("/buckets/box/{folder}/{name}")), expected);
        assert_eq!(site.s3.send(&format!("GET /box/{folder}/{name}"), &[]).await.status, 404);
    }
    assert!(!site.s3.done("GET /box").await.body.contains(".job"));
}
