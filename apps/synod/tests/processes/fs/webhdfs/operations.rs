//! The parameters of `CREATE`, and the operations on lengths, attributes, snapshots and space.

use synod_fs_client::inode::{Kind, Make};

use super::{check, json};
use crate::cluster::until;
use crate::fs::{path, read, start};

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn creation_honours_its_parameters_or_refuses_them_by_name() {
    let (cluster, client) = start(3, "").await;
    let [first, second, third] = [0, 1, 2].map(|node| &cluster.https[node]);
    let excluding = |op: &str, nodes: &[&String]| {
        let nodes: Vec<&str> = nodes.iter().map(|node| node.as_str()).collect();
        format!("/d/f?op={op}&noredirect=true&excludedatanodes={}", nodes.join(","))
    };
    let at_third = format!("http://{third}/");
    check(
        &cluster,
        &[
            ("PUT", "/d/f?op=CREATE&createparent=false", "", 404, "Parent directory"),
            ("PUT", "/d/f?op=CREATE&createflag=overwrite", "", 404, "FileNotFoundException"),
            ("PUT", "/d/f?op=CREATE&createflag=create,lazy_persist", "", 400, "=lazy_persist"),
            ("PUT", "/d/f?op=CREATE&createflag=append,overwrite", "", 400, "combined"),
            ("PUT", "/d/f?op=CREATE&replication=17", "", 400, "1 to 16 copies"),
            ("GET", "/d?op=GETFILESTATUS", "", 404, ""),
            ("PUT", "/d?op=MKDIRS", "", 200, "true"),
            ("PUT", "/d?op=SETOWNER&group=staff", "", 200, ""),
            ("PUT", "/d/f?op=CREATE&createparent=false&createflag=create", "1", 201, ""),
            ("PUT", "/d/f?op=CREATE&createflag=create", "2", 403, "FileAlreadyExists"),
            ("PUT", "/d/f?op=CREATE&createflag=CREATE,OVERWRITE,SYNC_BLOCK", "3", 201, ""),
            ("PUT", "/d/f?op=CREATE&createflag=create,append", "4", 201, ""),
            ("PUT", "/d/f/g?op=CREATE&createparent=false", "", 403, "ParentNotDirectory"),
            ("PUT", "/d/f/g/h?op=CREATE", "", 403, "ParentNotDirectory"),
            ("PUT", "/d/e/f?op=CREATE&permission=600", "", 201, ""),
            ("GET", "/d/e?op=GETFILESTATUS", "", 200, "\"group\":\"staff\""),
            ("GET", "/d/e/f?op=GETFILESTATUS", "", 200, "\"group\":\"staff\""),
            ("GET", "/d/e/f?op=GETFILESTATUS", "", 200, "\"permission\":\"600\""),
            ("GET", &excluding("OPEN", &[first, second]), "", 200, &at_third),
            ("POST", &excluding("APPEND", &[first, second]), "", 200, &at_third),
            ("GET", &excluding("OPEN", &[first, second, third]), "", 403, "excludedatanodes"),
        ],
    );
    assert_eq!(read(&client, "/d/f").await.unwrap(), b"34");

    let space = until("the space is reported", async || {
        let space = json(&cluster, "GET", "/?op=GETSTATUS").1["FsStatus"].take();
        (space["remaining"].as_u64() > Some(0)).then_some(space)
    });
    let (space, totals) = (space.await, client.space().await.unwrap().totals());
    assert!(space["used"] == totals.used_bytes && totals.used_bytes >= 6, "{space}");
    assert!(space["remaining"].as_u64() < space["capacity"].as_u64(), "{space}");
    let (_, answer) = json(&cluster, "GET", "/d?op=GETQUOTAUSAGE");
    assert_eq!(answer["QuotaUsage"]["fileAndDirectoryCount"], 4);
    assert_eq!(answer["QuotaUsage"]["spaceConsumed"], 6);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn files_are_truncated_joined_and_summed_as_in_hdfs() {
    let (cluster, client) = start(1, "").await;
    let text = "0123456789".repeat(14_000);
    client.make(Make::new(&path("/link"), Kind::Symlink("d/a".into()))).await.unwrap();
    check(
        &cluster,
        &[
            ("PUT", "/d/a?op=CREATE&blocksize=65536&permission=600", &text, 201, ""),
            ("PUT", "/d/b?op=CREATE&blocksize=65536", "b", 201, ""),
            ("PUT", "/d/c?op=CREATE&blocksize=65536", &text, 201, ""),
            ("PUT", "/d/empty?op=CREATE&blocksize=65536", "", 201, ""),
            ("PUT", "/d/wide?op=CREATE", "w", 201, ""),
            // These values were computed with Hadoop's classes, as in `tests/fs/hadoop.py`.
            ("GET", "/d/empty?op=GETFILECHECKSUM", "", 200, "MD5-of-0MD5-of-0CRC32\""),
            ("GET", "/d/empty?op=GETFILECHECKSUM", "", 200, "70bc8f4b72a86921468bf8e8441dce51"),
            ("GET", "/d/b?op=GETFILECHECKSUM", "", 200, "b236957ae2ac00660c3174a609590b46"),
            ("GET", "/d/a?op=GETFILECHECKSUM", "", 200, "MD5-of-128MD5-of-512CRC32C"),
            ("GET", "/d/a?op=GETFILECHECKSUM", "", 200, "bdf813f03466540c0434e26fbb472063"),
            ("POST", "/d/a?op=TRUNCATE&newlength=140001", "", 400, "larger"),
            ("POST", "/d/a?op=TRUNCATE&newlength=-1", "", 400, "newlength"),
            ("POST", "/d?op=TRUNCATE&newlength=0", "", 404, "not a file"),
            ("POST", "/d/a?op=TRUNCATE&newlength=70003", "", 200, "true"),
            ("POST", "/d/a?op=APPEND", "+", 200, ""),
            ("POST", "/d/a?op=CONCAT", "", 400, "sources"),
            ("POST", "/d/a?op=CONCAT&sources=/d/b,/d/a", "", 400, "is the target"),
            ("POST", "/d/a?op=CONCAT&sources=/d/b,/d/b", "", 400, "twice"),
            ("POST", "/d/a?op=CONCAT&sources=/d/b,/link", "", 400, "not in the directory"),
            ("POST", "/d/a?op=CONCAT&sources=/d/b,/d/empty", "", 400, "is empty"),
            ("POST", "/d/a?op=CONCAT&sources=/d/b,/d/wide", "", 400, "block size"),
            ("POST", "/d/a?op=CONCAT&sources=/d/b,/d/absent", "", 404, "/d/absent"),
            ("POST", "/d/a?op=CONCAT&sources=/d/c,/d/b", "", 200, ""),
            ("GET", "/d/a?op=GETFILESTATUS", "", 200, "\"permission\":\"600\""),
            ("GET", "/?op=LISTSTATUS", "", 200, "\"type\":\"SYMLINK\""),
            ("GET", "/link?op=GETFILESTATUS", "", 200, "\"symlink\":\"d/a\""),
            ("GET", "/link?op=GETLINKTARGET", "", 200, "d/a"),
            ("GET", "/link?op=OPEN", "", 404, "not a file"),
        ],
    );
    let expected = format!("{}+{text}b", &text[..70_003]);
    assert!(read(&client, "/d/a").await.unwrap() == expected.as_bytes());
    let names = client.list(&path("/d")).await.unwrap().into_iter().map(|(name, _)| name);
    assert_eq!(names.collect::<Vec<_>>(), ["a", "empty", "wide"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn extended_attributes_have_their_encodings_and_flags() {
    let (cluster, _) = start(1, "").await;
    let set = |rest: &str| format!("/?op=SETXATTR&xattr.name={rest}");
    let two = "/?op=GETXATTRS&xattr.name=user.a&xattr.name=user.b&encoding=hex";
    let both = r#"[{"name":"user.a","value":"0x6869"},{"name":"user.b","value":"0x00ff"}]"#;
    check(
        &cluster,
        &[
            ("PUT", &set("user.a&xattr.value=1&flag=REPLACE"), "", 403, "no such"),
            ("PUT", &set("user.a&xattr.value=1&flag=CREATE"), "", 200, ""),
            ("PUT", &set("user.a&xattr.value=2&flag=CREATE"), "", 403, "exists"),
            ("PUT", &set("USER.a&xattr.value=%22hi%22&flag=REPLACE"), "", 200, ""),
            ("PUT", &set("user.b&xattr.value=0sAP8%3D&flag=create,replace"), "", 200, ""),
            ("PUT", &set("trusted.c&xattr.value=0x4142&flag=CREATE"), "", 200, ""),
            ("PUT", &set("user.d&xattr.value=0x4&flag=CREATE"), "", 400, "xattr.value"),
            ("PUT", &set("user.d&xattr.value=1"), "", 400, "flag"),
            ("PUT", &set("security.capability&flag=CREATE"), "", 400, "user.NAME"),
            ("GET", two, "", 200, both),
            ("GET", "/?op=GETXATTRS&xattr.name=user.b&encoding=base64", "", 200, "0sAP8="),
            ("GET", "/?op=GETXATTRS", "", 200, r#""value":"\"AB\"""#),
            ("GET", "/?op=GETXATTRS&encoding=morse", "", 400, "encoding"),
            ("PUT", "/?op=REMOVEXATTR&xattr.name=user.a", "", 200, ""),
            ("PUT", "/?op=REMOVEXATTR&xattr.name=user.a", "", 403, "no such"),
            ("GET", two, "", 403, "user.a was not found"),
            ("GET", "/?op=LISTXATTRS", "", 200, r#""[\"trusted.c\",\"user.b\"]""#),
        ],
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn snapshots_and_their_directories_withstand_deletes_and_renames() {
    let (cluster, _) = start(1, "").await;
    check(
        &cluster,
        &[
            ("PUT", "/a/b/f?op=CREATE", "kept", 201, ""),
            ("PUT", "/a/b?op=ALLOWSNAPSHOT", "", 200, ""),
            ("PUT", "/a/b?op=CREATESNAPSHOT&snapshotname=s", "", 200, ""),
            ("DELETE", "/a/b/f?op=DELETE", "", 200, "true"),
            ("DELETE", "/a/b/.snapshot/s?op=DELETE&recursive=true", "", 403, "read-only"),
            ("DELETE", "/a/b/.snapshot?op=DELETE&recursive=true", "", 403, "read-only"),
            ("PUT", "/a/b/.snapshot/s?op=RENAME&destination=/out", "", 403, "read-only"),
            ("POST", "/a/b/.snapshot/s/f?op=TRUNCATE&newlength=0", "", 403, "read-only"),
            ("POST", "/a/b/.snapshot/s/f?op=APPEND", "", 403, "read-only"),
            ("DELETE", "/a/b?op=DELETE", "", 403, "SnapshotException"),
            ("DELETE", "/a?op=DELETE&recursive=true", "", 403, "/a/b has snapshots"),
            ("PUT", "/a?op=RENAME&destination=/out", "", 403, "SnapshotException"),
            ("GET", "/a/b/.snapshot/s/f?op=OPEN", "", 200, "kept"),
            ("DELETE", "/a/b?op=DELETESNAPSHOT&snapshotname=s", "", 200, ""),
            ("PUT", "/a?op=RENAME&destination=/out", "", 200, "true"),
            ("DELETE", "/out/b?op=DELETE", "", 200, "true"),
        ],
    );
}
