//! `members replace`, which must not mistake an existing member for the successor.
//!
//! An interrupted replacement also leaves its successor as a voter. The cluster's metadata therefore
//! records each replacement from its start to its end.

use std::time::Instant;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_client::mvcc::{Configure, Output, Read, Write};
use synod_consensus::MemberRole;
use synod_engine::NodeId;
use tokio::time::timeout;

use super::{STEP_TIMEOUT, Session};

impl Session {
    pub(super) async fn replace(
        &mut self,
        old: NodeId,
        address: &str,
        accept_loss: bool,
    ) -> Result<()> {
        let successor = self.joining_node(address).await?;
        let new = successor.log.node;
        let members = self.operator().led().await?.members;
        let votes = members.member(new).is_some_and(|member| member.seat != MemberRole::Learner);
        let is_exchange = new != old && members.contains(old);
        let record = format!("replace/{}/{:016x}", old.0, successor.contact.incarnation.0);

        if is_exchange && votes && !self.is_recorded(&record).await? {
            let [old, new] = [old.0, new.0];
            let what = format!(
                "{address} is node {new}, which already votes, so the cluster would only lose node \
                 {old}; nothing was changed. Give the address of a new node. If node {new} was \
                 added to take its place, run `synod members remove {old}`"
            );
            return Err(Failure::new(Exit::NotDone, what));
        }
        if new != old && !members.contains(old) {
            note!("node {} is no member, so no node is removed", old.0);
        }
        if is_exchange {
            self.try_configure(Configure::Metadata(record.clone(), Some("".into()))).await;
        }

        self.prepare_leaving(old, Some(address), accept_loss).await?;
        self.forget_drain(address).await?;
        self.remover(accept_loss).replace(old, address).await?;
        if is_exchange {
            self.extend(STEP_TIMEOUT);
            self.try_configure(Configure::Metadata(record, None)).await;
        }
        Ok(())
    }

    async fn is_recorded(&self, name: &str) -> Result<bool> {
        let settings = self.target.connect().await?.evaluate(Read::Settings).await?.output;
        Ok(matches!(settings, Output::Settings(settings) if settings.metadata.contains_key(name)))
    }

    /// Ignores failures, because a node must be replaceable while full disks refuse writes. Without
    /// its record, an interrupted replacement is finished by `members remove`.
    async fn try_configure(&self, change: Configure) {
        // Most of the time that is left belongs to the replacement itself.
        let left = self.target.deadline.saturating_duration_since(Instant::now());
        let write = async {
            let Ok(kv) = self.target.connect().await else { return };
            kv.execute(Write::Configure(change)).await.ok();
            kv.close().await;
        };
        timeout(left.min(STEP_TIMEOUT) / 4, write).await.ok();
    }
}
