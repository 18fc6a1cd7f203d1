//! Maps worlds with the same future to one, so that the explorer visits only one of them.

use super::*;

impl World {
    /// A world that breaks an invariant later exactly if this one does.
    pub(super) fn reduced(&self) -> Self {
        let mut world = self.clone();

        // A seat is claimed from a member. Nobody can enter a cluster whose last directory is gone.
        for (number, cluster) in world.clusters.iter_mut().enumerate() {
            let mut directories = self.servers.iter().filter_map(|server| server.directory);
            if directories.all(|directory| directory.cluster != number) {
                cluster.used_seats = 0;
                cluster.roles.fill(None);
            }
        }
        if self.may_found() { world } else { world.sorted() }
    }

    /// Whether a cluster may still be founded. Only the choice of the server that begins one depends
    /// on the order of the ids.
    ///
    /// A running server with data prevents a founding, and each fault hides at most one such server.
    /// If a bug founds a cluster anyway, it does so in every order, and breaks [`ONE_TREE`].
    fn may_found(&self) -> bool {
        let reachable = self.ids().filter_map(|id| self.reachable(id));
        let with_data = reachable.filter(|directory| directory.writes > Writes::None);
        with_data.count() <= self.faults_left.into()
    }

    /// Renumbers the servers by their states. Any renumbering is sound, so ties may remain.
    fn sorted(&self) -> Self {
        let mut order = Vec::from_iter(self.ids());
        order.sort_by_cached_key(|id| {
            let Server { runs, is_founding, is_cut_off, directory, seats } = &self.servers[*id];
            let known_to =
                self.servers.iter().filter(|other| other.seats.taken.contains(&(*id as u64)));
            let in_clusters = self
                .clusters
                .iter()
                .map(|cluster| (cluster.roles[*id], cluster.used_seats >> id & 1));
            let knowledge = (seats.founders.len(), seats.taken.len(), known_to.count());
            fingerprint(&(
                runs,
                is_founding,
                is_cut_off,
                directory,
                knowledge,
                Vec::from_iter(in_clusters),
            ))
        });

        // The founders are all servers or none, so their set stays.
        let mut world = self.clone();
        for (new, old) in order.iter().enumerate() {
            let server = &self.servers[*old];
            let taken = self.ids().filter(|id| server.seats.taken.contains(&(order[*id] as u64)));
            world.servers[new].clone_from(server);
            world.servers[new].seats.taken = taken.map(|id| id as u64).collect();
        }
        for (cluster, before) in world.clusters.iter_mut().zip(&self.clusters) {
            cluster.roles = order.iter().map(|old| before.roles[*old]).collect();
            cluster.used_seats =
                self.ids().map(|id| (before.used_seats >> order[id] & 1) << id).sum();
        }
        world
    }
}

pub(super) fn fingerprint(value: &impl Hash) -> u64 {
    #[expect(deprecated, reason = "its successor is not in core")]
    let mut hasher = core::hash::SipHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
