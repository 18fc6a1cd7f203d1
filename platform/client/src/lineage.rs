//! Notices that a client's cluster was replaced: by another cluster, or by another founding under
//! the same cluster id. Sessions and revisions then mean something else.

use synod_engine::{ClusterId, FoundingId};

use crate::connection::Connection;

/// The cluster and the founding that a client's state comes from.
#[derive(Debug, Default)]
pub(crate) struct Lineage {
    cluster: Option<ClusterId>,
    founding: Option<FoundingId>,
}

impl Lineage {
    /// Whether a connection has been recorded.
    pub(crate) fn is_known(&self) -> bool {
        self.cluster.is_some()
    }

    /// Records a connection. Returns whether its server belongs to a replacement.
    pub(crate) fn is_replaced_by(&mut self, connection: &Connection) -> bool {
        self.record(connection.welcome.cluster, connection.affiliation().id())
    }

    fn record(&mut self, cluster: ClusterId, founding: Option<FoundingId>) -> bool {
        if self.cluster.replace(cluster).is_some_and(|earlier| earlier != cluster) {
            self.founding = founding;
            return true;
        }

        // The members of an upgraded cluster learn their founding one after another, so a server
        // that names none proves nothing.
        let Some(founding) = founding else { return false };
        self.founding.replace(founding).is_some_and(|earlier| earlier != founding)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_differing_id_proves_a_replacement() {
        let mut lineage = Lineage::default();
        for (cluster, founding, is_replaced) in [
            (1, None, false),
            (1, Some(3), false),
            (1, None, false),
            (1, Some(5), true),
            (1, Some(5), false),
            (2, None, true),
            (2, Some(7), false),
        ] {
            let found = lineage.record(ClusterId(cluster), founding.map(FoundingId));
            assert_eq!(found, is_replaced, "{cluster} {founding:?}");
        }
    }
}
