//! Restores and the temporary files of other programs do not publish private objects.

use super::facts::Site;
use crate::fs::mount::{Mount, runs_here};

async fn send(site: &Site, request: &str, acl: &str) {
    assert_eq!(site.s3.send(request, &[("x-amz-acl", acl)]).await.status, 200, "{request:.50}");
}

/// As in a backup of 0.1.3, the first piece of this file does not show its ACL.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_large_file_is_not_public_before_its_last_piece_is_restored() {
    let site = Site::start("").await;
    send(&site, &format!("PUT /box/large {}", "x".repeat(5 << 20)), "public-read").await;
    site.done("synod backup saved; synod fs rm /buckets/box/large");
    site.done("synod fs quota /buckets/box --bytes 4500KiB");

    let restore = "synod restore saved --into cluster.toml --only /buckets/box/large --overwrite";
    assert_ne!(site.shell(restore).0, Some(0));
    assert!(site.object("box", "large").await.summary.size > 0);
    assert!(!site.is_public("box/large").await);

    site.done(&format!("synod fs quota /buckets/box --bytes 1GiB; {restore}"));
    assert!(site.is_public("box/large").await);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_full_restore_keeps_private_what_has_been_made_private() {
    let site = Site::start("").await;
    for request in ["PUT /box?acl=", "PUT /emptied", "PUT /gone", "PUT /box/logo 1"] {
        send(&site, request, "public-read").await;
    }
    for key in ["box/old", "emptied/old", "gone/old"] {
        site.s3.done(&format!("PUT /{key} 1")).await;
    }
    send(&site, "PUT /gone/old?acl=", "private").await;
    site.done("synod backup saved; synod fs rm -r /buckets/gone; synod fs rm /buckets/emptied/old");
    for request in ["PUT /box?acl=", "PUT /emptied?acl=", "PUT /box/logo 2"] {
        send(&site, request, "private").await;
    }

    let (code, output) = site.shell("synod restore saved --into cluster.toml --overwrite");
    for key in ["box/old", "box/logo", "emptied/old", "gone/old"] {
        assert!(!site.is_public(key).await, "{key}");
        assert_eq!(site.s3.done(&format!("GET /{key}")).await.body, "1");
    }
    for (bucket, is_listed) in [("box", false), ("emptied", false), ("gone", true)] {
        assert_eq!(site.is_public(bucket).await, is_listed, "{bucket}");
    }
    assert_eq!(code, Some(4), "{output}");
    for text in ["/box\"", "/emptied\"", "/box/logo\"", "put-bucket-acl", "put-object-acl"] {
        assert!(output.contains(text), "{text}: {output}");
    }
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn programs_replace_a_private_object_through_a_mount_without_publishing_it() {
    if !runs_here(&[]) {
        return;
    }
    let site = Site::start("").await;
    let _mount = Mount::start(&site.cluster, "mount", &[]);
    send(&site, "PUT /box?acl=", "public-read").await;
    send(&site, "PUT /box/key 1", "private").await;
    // `rsync --delay-updates` writes into a folder of its own.
    for (line, key) in [
        ("echo 2 >key.tmp", "key.tmp"),
        ("mv key.tmp key", "key"),
        ("mkdir .~tmp~; echo 3 >.~tmp~/key", ".~tmp~/key"),
        ("sed -i s/2/4/ key", "key"),
    ] {
        site.done(&format!("cd mount/buckets/box; {line}; sync {key}"));
        assert!(!site.is_public(&format!("box/{key}")).await, "{line}");
    }
}
