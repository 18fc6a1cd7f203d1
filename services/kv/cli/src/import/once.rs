//! The copy of one revision. It becomes visible only if etcd has not been written since.

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::moving::{Comparison, report};
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_cli::{note, outln};
use synod_client::KvClient;
use synod_client::mvcc::{Import, Write};

use super::compare::{self, Scan};
use super::source::Source;
use super::users::Users;
use super::{Loader, close_keys, record, step};

pub(super) async fn run(
    source: &Source<'_>,
    kv: &KvClient,
    users: Option<Users<'_>>,
    cluster: &ClusterArgs,
) -> Result<Exit> {
    let is_live = source.args.moving.live;
    let (revision, count) = source.count().await?;
    let mut loader = Loader::begin(source, kv, revision).await?;
    let import = loader.import;
    let loaded = async {
        loader.load_leases().await?;
        loader.load_keys(revision).await?;
        if let Some(users) = &users {
            users.verify().await?;
        }
        if !is_live && let (_, Some(writes)) = writes_since(source, revision).await? {
            writes.print(cluster.json);
            let why = "it was written during the copy; stop its clients, or use --follow or --live";
            return Err(Failure::new(Exit::No, source.failed(why).what));
        }
        // The comparison takes time, and authentication is enabled only after it.
        close_keys(kv, users.as_ref().is_some_and(|users| users.are_required)).await
    };
    if let Err(failure) = loaded.await {
        // If this fails too, the next write or import discards what was loaded.
        step(kv, Import::Abort { import }).await.ok();
        return Err(failure);
    }
    let finished = kv.execute(Write::Import(Import::Finish { import, keys: count })).await?;
    source.record_effect("synod serves the copy; --compare shows whether it is equal");
    record::set_copied_revision(kv, revision).await;
    let leases = loader.leases.len();
    report(cluster.json, format_args!("copy: {count} keys and {leases} leases"));

    let compared = async {
        // Both sides are read at the revision of the copy, so neither expiry nor new clients interfere.
        let copy = Scan::of_store(kv, finished.revision);
        let comparison =
            compare::run(source, Scan::of_etcd(source, revision), copy, revision).await?;
        Ok::<_, Failure>((comparison, writes_since(source, revision).await?))
    };
    let compared = compared.await;
    // The keys must get their protection even if the comparison has failed.
    match users {
        Some(users) => users.enable().await?,
        None if source.args.user.is_some() || source.args.cert.is_some() => {
            note!(
                "users and roles were NOT copied; add them again with etcdctl, or use --users-to"
            );
        }
        None => {}
    }
    let (comparison, (latest, writes)) =
        compared.map_err(|failure| Failure::new(Exit::Unknown, failure.what))?;

    let is_copy_equal = comparison.is_equal();
    let has_missed_writes = writes.is_some();
    writes.filter(|_| is_copy_equal).unwrap_or(comparison).print(cluster.json);
    if !is_copy_equal || has_missed_writes && !is_live {
        let what = "synod serves keys that DIFFER from etcd's; stop etcd's clients, and repeat with --delete-extra";
        return Err(Failure::new(Exit::No, what));
    }
    if cluster.json {
        print_json(
            &json!({ "keys": count, "leases": leases, "revision": revision, "etcd_revision": latest }),
        );
    } else {
        outln!("imported {count} keys and {leases} leases at revision {revision}");
    }
    if has_missed_writes {
        note!("etcd has reached revision {latest} meanwhile; those changes were NOT copied");
    }
    Ok(Exit::Done)
}

/// etcd's current revision, and the differences from `revision` if there are any beside expiry.
async fn writes_since(source: &Source<'_>, revision: u64) -> Result<(u64, Option<Comparison>)> {
    let (latest, _) = source.count().await?;
    if latest == revision {
        return Ok((latest, None));
    }
    let changes = compare::run(
        source,
        Scan::of_etcd(source, latest),
        Scan::of_etcd(source, revision),
        revision,
    )
    .await?;
    Ok((latest, Some(changes).filter(|changes| !changes.is_equal())))
}
