//! Registers a worker under a lease, and writes a result under a lock.
//!
//! `cargo run -p synod-kv-client --example lock -- 127.0.0.1:7101`

use std::error::Error;
use std::time::Duration;

use synod_kv_client::mvcc::{Op, Put, Txn, Write};
use synod_kv_client::{Clerk, Options};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let clerk = Clerk::connect(std::env::args().skip(1), Options::default()).await?;

    let lease = clerk.lease(Duration::from_secs(10)).await?;
    clerk.put_with_lease("workers/a", "10.0.0.7", lease.id()).await?;

    let lock = clerk.lock("report", Duration::from_secs(10)).await?;
    let report = tokio::select! {
        report = make_report() => report,
        lost = lock.lost() => return Err(lost.into()),
    };
    let success = vec![Op::Put(Put::new("latest-report", report))];
    let fenced = Txn { compares: vec![lock.is_held()], success, failure: vec![] };
    println!("{:?}", clerk.execute(Write::Txn(fenced)).await?.output);
    lock.unlock().await?;
    lease.revoke().await?;
    Ok(())
}

async fn make_report() -> String {
    tokio::time::sleep(Duration::from_secs(1)).await;
    "all is well".into()
}
