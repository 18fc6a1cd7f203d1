//! Moving data in and out: `synod kv import`, and the file of `etcdctl snapshot save`.

use synod_kv_etcd::Status;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    AuthDisableRequest, DeleteRangeRequest, KeyValue, LeaseGrantRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest, Request, RequestOp, TxnRequest,
};

use super::{Members, auth, peer, put, range};
use crate::cluster::{Cluster, run, synod};

/// Writes enough keys for several pages, with leases, versions and a deletion as the last change.
pub(super) async fn fill(client: &Client) {
    for id in [7, 8] {
        client.call(&LeaseGrantRequest { ttl: 600, id }).await.unwrap();
    }
    for batch in 0..4 {
        let put = |number| put(&format!("key/{number}/{batch}"), &"v".repeat(1_000));
        let success =
            (0..128).map(|number| RequestOp { request: Some(Request::Put(put(number))) }).collect();
        client.call(&TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    }
    client.call(&put("key/1/1", &"large".repeat(280_000))).await.unwrap();
    client.call(&PutRequest { lease: 7, ..put("\0leased", "") }).await.unwrap();
    client.call(&DeleteRangeRequest { key: "key/2/2".into(), ..Default::default() }).await.unwrap();
}

pub(super) async fn contents(client: &Client) -> (i64, Vec<KeyValue>) {
    let all = client.call(&range("\0", "\0")).await.unwrap();
    (all.header.unwrap().revision, all.kvs)
}

/// Checks that a copy of what `fill` wrote has the leases, and no history.
async fn check_leases_and_history(copy: &Client) {
    assert_eq!(
        copy.call(&LeaseTimeToLiveRequest { id: 8, keys: false }).await.unwrap().granted_ttl,
        600
    );
    assert_eq!(
        copy.call(&RangeRequest { revision: 7, ..range("a", "") }).await,
        Err(Status::COMPACTED)
    );
    assert_eq!(copy.call(&LeaseRevokeRequest { id: 7 }).await.unwrap().header.unwrap().revision, 9);
    assert_eq!(copy.call(&range("\0leased", "")).await.unwrap().count, 0);
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn an_import_copies_keys_revisions_and_leases_into_an_empty_store() {
    let source = peer("etcd").map_or_else(|| Members::of_synod(1), |etcd| Members::of(etcd, 1));
    let (source, target) = (source.run("").await, Members::start(1).await);
    let client = source.client(0).await;
    fill(&client).await;
    let expected = contents(&client).await;
    auth::enable(&client).await;

    let import = format!("kv import --etcd {}", source.url(0));
    assert!(target.synod(&import).err.contains("user name is empty"));
    let import = format!("{import} --user root:root --accept users");
    let ran = target.synod(&import);
    assert!(ran.out.ends_with("\nimported 512 keys and 2 leases at revision 8\n"), "{ran:?}");
    assert!(ran.err.contains("users and roles were NOT copied"));
    let copy = target.client(0).await;
    assert!(contents(&copy).await == expected);
    assert_ne!(target.synod(&import).code, Some(0));
    check_leases_and_history(&copy).await;
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn a_snapshot_is_restored_by_synod_and_by_etcd() {
    let Some(etcd) = peer("etcd") else { return };
    let (source, real) = (Members::start(1).await, Members::of(etcd, 1));
    let client = source.client(0).await;
    fill(&client).await;
    let expected = contents(&client).await;
    auth::enable(&client).await;
    let file = source.dir.path().join("saved.db").display().to_string();
    assert_eq!(source.etcdctl(0, &format!("--user root:root snapshot save {file}")).code, Some(0));

    let dir = tempfile::tempdir().unwrap();
    run(synod(dir.path()).args(["restore", &file, "--dir", ".", "--port", "0"])).expect_code(0);
    let mut restored = Cluster::adopt(dir);
    restored.run_all();
    restored.ready().await;
    let anonymous = Client::connect(&restored.clients[0]).await.unwrap();
    assert!(anonymous.call(&range("a", "")).await.is_err());
    assert!(contents(&auth::log_in(&anonymous, "root").await).await.1 == expected.1);

    let url = format!("http://127.0.0.1:{}", real.ports[0] + 1);
    let restore = format!(
        "snapshot restore {file} --name m0 --initial-cluster m0={url} --initial-advertise-peer-urls {url}"
    );
    real.etcdctl(0, &restore).expect_code(0);
    let real = real.run("").await;
    assert!(contents(&real.client(0).await).await == expected);
    auth::log_in(&client, "root").await.call(&AuthDisableRequest {}).await.unwrap();
    let ran = source.synod(&format!("kv import --etcd {} --compare", real.url(0)));
    assert!(ran.code == Some(0) && ran.out.contains("512 equal"), "{ran:?}");
    check_leases_and_history(&real.client(0).await).await;

    real.etcdctl(0, "snapshot save real.db");
    let ran = real.synod("restore real.db --dir new --port 0");
    assert!(ran.code == Some(0) && ran.out.contains("kv: keys 511,"), "{ran:?}");
}
