//! Checks that states with equal fingerprints really are equivalent.

use std::collections::hash_map::{Entry, HashMap};
use std::collections::{BTreeSet, VecDeque};

use crate::search::Exploration;

impl Exploration {
    /// Finds two histories that end in equal fingerprints but have different successors, which
    /// shows that a fingerprint omits relevant state. Returns `None` if there are none among the
    /// first `states` states.
    pub fn twins(&self, states: usize) -> Option<[Vec<String>; 2]> {
        let cluster = &*self.0;
        let mut seen = HashMap::new();
        let mut queue = VecDeque::from([(cluster.first(), Vec::new())]);
        while let Some((moment, path)) = queue.pop_front() {
            let mut moves = Vec::new();
            cluster.moves(&moment, &mut moves);
            let after = |step| Some((step, cluster.after(&moment, step)?.0));
            let next: Vec<_> = moves.into_iter().filter_map(after).collect();
            let prints: BTreeSet<u64> = next.iter().map(|(_, moment)| moment.print).collect();
            let is_room = seen.len() < states;
            match seen.entry(moment.print) {
                Entry::Occupied(twin) => {
                    let (before, expected) = twin.get();
                    if *expected != prints {
                        return Some([before, &path].map(|moves| cluster.trail(moves).0));
                    }
                }
                Entry::Vacant(position) => {
                    if is_room {
                        let longer = |step| path.iter().copied().chain([step]).collect();
                        queue.extend(next.into_iter().map(|(step, moment)| (moment, longer(step))));
                    }
                    position.insert((path, prints));
                }
            }
        }
        None
    }
}
