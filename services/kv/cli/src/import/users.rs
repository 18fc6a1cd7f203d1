//! `--users-to`: checks, copies and compares etcd's users, roles and grants.

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::moving::{Findings, report};
use synod_cli::note;
use synod_client::KvClient;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::files::copy_users;
use synod_kv_etcd::messages::{AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest};
use synod_kv_etcd::{Code, Status};

use super::record;
use super::rights::{self, Differences, Right};
use super::source::{self, Source, call};

/// Maximum number of rights that one line names.
const MAX_NAMED: usize = 10;

/// The server to which the users go.
pub(super) struct Users<'a> {
    source: &'a Source<'a>,
    kv: &'a KvClient,
    target: Client,
    count: usize,
    /// Whether etcd has authentication. It is known after the copy.
    pub(super) are_required: bool,
}

fn names(rights: &[Right]) -> String {
    let named = rights.iter().take(MAX_NAMED).map(Right::to_string);
    Vec::from_iter(named.chain((rights.len() > MAX_NAMED).then(|| "...".into()))).join(", ")
}

fn refused(source: &Source<'_>, why: &str) -> Failure {
    Failure::new(Exit::NotDone, format!("--users-to: {why}; {}", source.effects()))
}

impl<'a> Users<'a> {
    /// Connects, if the arguments ask for users. Changes nothing.
    pub(super) async fn open(source: &'a Source<'a>, kv: &'a KvClient) -> Result<Option<Self>> {
        let Some(endpoint) = &source.args.users_to else { return Ok(None) };
        let target = source::connect(source.args, endpoint).await?;
        let failed = |status: Status| refused(source, &status.message);
        let header = call(&target, &AuthStatusRequest {}).await.map_err(failed)?.header;
        if source.store_id != header.map(|header| header.cluster_id) {
            let why = "that is not the cluster of --cluster, or its /status cannot be read";
            return Err(refused(source, why));
        }

        // synod checks the caller's permission before it refuses the empty name.
        match call(&target, &AuthRoleAddRequest { name: String::new() }).await {
            Err(status) if status.code != Code::InvalidArgument => Err(failed(status)),
            Ok(_) | Err(_) => Ok(Some(Self { source, kv, target, count: 0, are_required: false })),
        }
    }

    async fn differences(&self) -> Result<Differences> {
        let etcd = rights::list(&self.source.client).await.map_err(|status| {
            let why = status.message;
            self.source.failed(format!("cannot read its users, which needs the role root: {why}"))
        })?;
        let synod = rights::list(&self.target).await.map_err(|status| self.failed(&status))?;
        Ok(Differences::of(&etcd, &synod, &record::imported_rights(self.kv).await?))
    }

    fn failed(&self, status: &Status) -> Failure {
        refused(self.source, &status.message)
    }

    pub(super) async fn check(&self, findings: &mut Findings<'_>) -> Result<()> {
        let extra = self.differences().await?.extra;
        let what = format!("only synod has these rights of an earlier import: {}", names(&extra));
        match extra.len() {
            0 => {}
            _ if self.source.args.moving.delete_extra => findings.fact(what),
            _ => findings.obstacle("extra", what, "Revoke them with --delete-extra"),
        }
        Ok(())
    }

    pub(super) async fn copy(&mut self) -> Result<()> {
        let Differences { missing, extra, .. } = self.differences().await?;
        if !extra.is_empty() && !self.source.args.moving.delete_extra {
            let why = format!("only synod has {}; revoke them with --delete-extra", names(&extra));
            return Err(refused(self.source, &why));
        }

        // The record comes first, so that it also covers a copy that is interrupted.
        record::add_rights(self.kv, &missing).await?;
        self.source.record_effect("synod's users may have changed");
        // Revoking takes all access to a range. The copy then restores what etcd still grants.
        for right in &extra {
            right.delete(&self.target).await.map_err(|status| self.failed(&status))?;
        }
        record::remove_rights(self.kv, &extra).await?;
        let copied = copy_users(&self.source.client, &self.target).await;
        (self.count, self.are_required) = copied.map_err(|status| self.failed(&status))?;
        Ok(())
    }

    /// Reports the differences. Returns whether there are none, beside synod's own users.
    pub(super) async fn compare(&self) -> Result<bool> {
        let Differences { missing, extra, own } = self.differences().await?;
        for (words, rights) in
            [("only in the source", &missing), ("only in synod", &extra), ("synod's own", &own)]
        {
            if !rights.is_empty() {
                report(true, format_args!("compare: {words}: {}", names(rights)));
            }
        }
        Ok(missing.is_empty() && extra.is_empty())
    }

    /// Fails if the users differ after the copy, unless that is a rehearsal.
    pub(super) async fn verify(&self) -> Result<()> {
        if self.compare().await? || self.source.args.moving.live {
            return Ok(());
        }
        let why = "its users DIFFER from synod's; stop their changes, and add --delete-extra";
        Err(Failure::new(Exit::No, self.source.failed(why).what))
    }

    /// Enables authentication if etcd had it. This comes last, because it locks this command out.
    pub(super) async fn enable(self) -> Result<()> {
        if self.are_required {
            call(&self.target, &AuthEnableRequest {}).await.map_err(|status| {
                let why = status.message;
                let what =
                    format!("authentication is NOT enabled ({why}); run `etcdctl auth enable`");
                Failure::new(Exit::Unknown, what)
            })?;
        }
        let state = if self.are_required { "enabled" } else { "disabled" };
        note!("copied {} users; authentication is {state}, as in etcd", self.count);
        Ok(())
    }
}
