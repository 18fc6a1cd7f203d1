//! Remembers that a cluster is secure, in the node's directory and in the replicated state.

use std::io;

use synod_cluster::secured::{self, Mark};
use synod_consensus::MemberRole;
use synod_io::clock;
use synod_lifecycle::Problem;
use synod_rights::Rights;
use synod_rights::trust::TrustCommand;

use super::Keeper;

/// The time after `synod access open` in which the nodes are restarted. An opening that nobody
/// finishes then ends by itself.
pub(crate) const OPENING_S: u64 = 86_400;

/// The exit code of a node whose settings are refused.
const USAGE: i32 = 2;

/// The warning that shows until an opening ends.
pub(super) fn opening(rights: &Rights) -> Option<Problem> {
    let what = "the cluster is being opened: a node may start without TLS";
    let advice = "finish that, or end it with `synod access open --cancel`";
    (clock::now_s() < rights.opened_until_s())
        .then(|| Problem::warning("cluster_opening", what, advice))
}

impl Keeper {
    fn accepts_plain(&self) -> bool {
        self.node.tls.as_ref().is_none_or(|tls| tls.accept_plain)
    }

    pub(super) fn store_mode(&self, rights: Option<&Rights>) -> io::Result<()> {
        let dir = &self.node.dir;
        let is_secured = rights.is_some_and(Rights::is_secured);
        let is_opening = rights.is_some_and(|rights| clock::now_s() < rights.opened_until_s());
        let mark = match Mark::of(dir) {
            _ if is_opening => Mark::None,
            _ if !self.accepts_plain() => Mark::Secured,
            Mark::Opened if rights.is_none() || is_secured => Mark::Opened,
            _ if is_secured => self.stop_plain_node(),
            _ => Mark::None,
        };
        let failed = |error| io::Error::other(format!("cannot mark {}: {error}", dir.display()));
        mark.write(dir).map_err(failed)
    }

    /// Ends a node that has received the data of a secure cluster into a new directory.
    fn stop_plain_node(&self) -> ! {
        // Without the mark, the next start ends here again.
        Mark::Secured.write(&self.node.dir).ok();
        match secured::check(&self.node) {
            Err(error) => tracing::error!("{error}"),
            Ok(()) => tracing::error!("the cluster is secure, and this node has `accept_plain`"),
        }

        // A graceful stop would go on serving for seconds. The log is as safe as in a crash.
        synod_logging::finish();
        std::process::exit(USAGE)
    }

    pub(super) fn report_mode(&self, rights: &Rights) -> Option<TrustCommand> {
        let now_s = clock::now_s();
        if self.accepts_plain() {
            let opens = rights.is_secured() && Mark::of(&self.node.dir) == Mark::Opened;
            return opens.then_some(TrustCommand::Open(now_s + OPENING_S));
        }
        if rights.is_secured() || now_s < rights.opened_until_s() {
            return None;
        }

        // An arbiter has no state, and so can report nothing.
        let members = self.group.status().log.members;
        let members = members.iter().filter(|member| member.seat != MemberRole::Arbiter);
        let members = Vec::from_iter(members.map(|member| member.node.0));
        let (cluster, node) = (self.node.cluster, self.node.id);
        let is_known = |node: &u64| rights.requires_tls(cluster, *node);

        // The last node with `accept_plain` may have been removed.
        let is_news = !is_known(&node) || members.iter().all(is_known);
        (is_news && members.contains(&node)).then_some(TrustCommand::RequireTls {
            cluster,
            node,
            members,
        })
    }
}
