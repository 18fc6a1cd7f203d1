//! The test-and-set that decides which replica is live: one claimant per epoch, written once.
//!
//! An arbiter that has forgotten a winner would let the loser win too. Every claim therefore checks
//! three things:
//!
//! | check | detects |
//! |---|---|
//! | The guest's *marker*, in the place of epoch 0, is that of this run. | a directory that is not shared, and an emptied arbiter |
//! | The marker names the cluster that holds it. | `synod restore` and `synod recover`, which change the cluster's id |
//! | The key of this host's last [rehearsal](witness) exists. | files that were put back from an older copy |

mod route;
mod session;
mod witness;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_io::random;
use synod_vm_core::ArbiterFault;

use crate::wire::Welcome;
use crate::{Home, Ticket};
pub(crate) use route::{Members, Route};
use session::Session;
pub(crate) use witness::Witness;

/// The shared storage that breaks the tie when primary and backup lose contact.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Arbiter {
    /// A directory that every replica has at this path, on a file system with hard links.
    Directory(PathBuf),
    /// The replicated key-value store, at these addresses; of this cluster, if that is known.
    Store(Vec<String>, Option<u64>),
}

impl Arbiter {
    pub(crate) fn location(&self) -> String {
        match self {
            Self::Directory(dir) => dir.display().to_string(),
            Self::Store(addresses, _) => addresses.join(","),
        }
    }

    /// Has all processes of a machine on this host also try this store's addresses, with the
    /// certificates of this process. The guest's marker shows whether an address is of its arbiter.
    pub fn offer_to(&self, ticket: &Ticket) -> crate::Result<()> {
        match self {
            Self::Directory(_) => Ok(()),
            Self::Store(addresses, _) => Route::of(ticket.key)?.give(addresses),
        }
    }
}

/// A failed request to the arbiter.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{why}")]
pub(crate) struct Fault {
    pub(crate) kind: ArbiterFault,
    pub(crate) why: String,
}

impl Fault {
    pub(crate) fn new(kind: ArbiterFault, why: impl std::fmt::Display) -> Self {
        Self { kind, why: why.to_string() }
    }

    /// Whether the arbiter has answered, and cannot decide for this guest.
    pub(crate) fn needs_new_marker(&self) -> bool {
        matches!(self.kind, ArbiterFault::Unmarked | ArbiterFault::Restored)
    }
}

type Result<T> = std::result::Result<T, Fault>;

#[derive(Clone, Copy)]
struct Marker {
    /// A random number for each time that the guest is marked. Earlier releases wrote 0.
    generation: u64,
    /// The id of the store's cluster. Earlier releases wrote none.
    cluster: Option<u64>,
}

impl Marker {
    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let generation = words.next()?.parse().ok()?;
        let cluster = words.next().map(|id| u64::from_str_radix(id, 16)).transpose().ok()?;
        Some(Self { generation, cluster })
    }

    fn text(self) -> String {
        let cluster = self.cluster.map(|id| format!(" {id:016x}"));
        format!("{}{}", self.generation, cluster.unwrap_or_default())
    }
}

/// The records of one guest in its arbiter. Each operation opens a new connection.
pub(crate) struct Claims {
    arbiter: Arbiter,
    route: Route,
    machine: u64,
    /// The marker's generation when this run began. `None` for the relay that begins one.
    generation: Option<u64>,
    witnesses: Vec<Witness>,
}

impl Claims {
    pub(crate) fn new(welcome: &Welcome, key: u128) -> crate::Result<Self> {
        Ok(Self {
            arbiter: welcome.arbiter.clone(),
            route: Route::of(key)?,
            machine: welcome.machine,
            generation: welcome.run.generation,
            witnesses: Vec::new(),
        })
    }

    /// The records of another guest in the same arbiter.
    pub(crate) fn of_machine(self, machine: u64) -> Self {
        Self { machine, ..self }
    }

    /// Adds the witness of a replica, which its rehearsals advance.
    pub(crate) fn with_witness(self, witness: Witness) -> Self {
        Self { witnesses: vec![witness], ..self }
    }

    /// Adds the witnesses of all replicas that have run in a home.
    pub(crate) fn with_witnesses_of(self, home: &Home) -> Self {
        Self { witnesses: Witness::all_in(home), ..self }
    }

    fn key(&self, name: impl std::fmt::Display) -> String {
        format!("synod-vm.{:016x}.{name}", self.machine)
    }

    async fn open(&self) -> Result<Session> {
        Session::open(&self.arbiter, &self.route, self.machine).await
    }

    /// Returns the marker, provided that the arbiter has forgotten nothing.
    async fn check(&self, session: &Session) -> Result<Marker> {
        let restored = |why: &str| Err(Fault::new(ArbiterFault::Restored, why));
        let marker = session.read(self.key(0)).await?.as_deref().and_then(Marker::parse);
        let Some(marker) = marker else {
            let why = "it lacks the guest's marker, so it was emptied or is another one";
            return Err(Fault::new(ArbiterFault::Unmarked, why));
        };
        if self.generation.is_some_and(|generation| generation != marker.generation) {
            return restored("its marker is not that of this run");
        }
        let given = if let Arbiter::Store(_, cluster) = self.arbiter { cluster } else { None };
        if marker.cluster.or(given).is_some_and(|cluster| Some(cluster) != session.cluster()) {
            return restored("its cluster was restored or recovered");
        }

        for witness in &self.witnesses {
            let current = || witness.read().filter(|last| last.generation == marker.generation);
            while let Some(last) = current()
                && session.read(self.key(last)).await?.is_none()
            {
                // A rehearsal that has finished meanwhile has removed this key.
                if current() == Some(last) {
                    return restored(
                        "it lacks this machine's last write, so one of the two was put back from a copy",
                    );
                }
            }
        }
        Ok(marker)
    }

    async fn test_and_set(&self, session: &Session, key: String, node: NodeId) -> Result<NodeId> {
        // The first check keeps a claim out of the wrong arbiter. The second one notices an arbiter
        // that was emptied in between.
        self.check(session).await?;
        let winner = session.test_and_set(key, node.0.to_string()).await?;
        self.check(session).await.and_then(|_| parse_winner(&winner))
    }

    /// Claims an epoch for `node` and returns the winner. Idempotent.
    pub(crate) async fn claim(&self, epoch: u64, node: NodeId) -> Result<NodeId> {
        self.test_and_set(&self.open().await?, self.key(epoch), node).await
    }

    /// Makes a real claim on a key of the replica's own, and learns the store's members.
    pub(crate) async fn rehearse(&self, node: NodeId) -> Result<Members> {
        let ([witness], Some(generation)) = (&self.witnesses[..], self.generation) else {
            unreachable!("only a replica rehearses")
        };
        let session = self.open().await?;
        let (last, next) = witness.next(generation);
        self.test_and_set(&session, self.key(next), node).await?;

        // The key that the file names must exist, also after a power loss.
        let unneeded = match witness.write(next).await {
            Ok(()) => last,
            Err(_) => Some(next).filter(|next| witness.read() != Some(*next)),
        };
        if let Some(stamp) = unneeded {
            session.remove(self.key(stamp)).await?;
        }
        Ok(session.learn_members(&self.route, self.machine).await)
    }

    /// Returns the marker's generation if the arbiter can decide for this guest.
    pub(crate) async fn verify(&self) -> Result<u64> {
        Ok(self.check(&self.open().await?).await?.generation)
    }

    /// Like [`verify`](Self::verify), and adds the cluster's id to a marker of an earlier release.
    pub(crate) async fn verify_and_bind(&self) -> Result<u64> {
        let session = self.open().await?;
        let marker = self.check(&session).await?;
        if marker.cluster != session.cluster() {
            let bound = Marker { cluster: session.cluster(), ..marker };
            session.replace(self.key(0), bound.text()).await?;
        }
        Ok(marker.generation)
    }

    /// Claims the epochs up to `last_epoch` for `node`, and writes a new marker, after which no
    /// replica of an earlier run can claim. Returns its generation.
    pub(crate) async fn mark(&self, last_epoch: u64, node: NodeId) -> Result<u64> {
        let session = self.open().await?;
        // The marker comes last, so that an interrupted call leaves the arbiter unmarked.
        for epoch in 1..=last_epoch {
            session.test_and_set(self.key(epoch), node.0.to_string()).await?;
        }
        let marker = Marker { generation: random::u64(), cluster: session.cluster() };
        session.replace(self.key(0), marker.text()).await?;
        session.learn_members(&self.route, self.machine).await;
        Ok(marker.generation)
    }

    /// The winners of the epochs from 1 on.
    pub(crate) async fn winners(&self) -> Result<Vec<NodeId>> {
        let (session, mut winners) = (self.open().await?, Vec::new());
        while let Some(winner) = session.read(self.key(winners.len() + 1)).await? {
            winners.push(parse_winner(&winner)?);
        }
        Ok(winners)
    }

    /// Removes the records of a machine that has ended, as far as that can be done at once.
    pub(crate) async fn forget(&self) {
        // Without the marker, nobody can win an epoch whose claim is removed.
        if let Ok(session) = self.open().await
            && session.remove(self.key(0)).await.is_ok()
        {
            session.remove_all(self.key("")).await;
        }
    }
}

fn parse_winner(text: &str) -> Result<NodeId> {
    let garbled = |_| Fault::new(ArbiterFault::Unreachable, format!("{text:?} is not a claim"));
    text.parse().map(NodeId).map_err(garbled)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    fn of_relay(dir: &Path, machine: u64) -> Claims {
        let (arbiter, route) = (Arbiter::Directory(dir.into()), Route::in_dir(dir, 0));
        Claims { arbiter, route, machine, generation: None, witnesses: Vec::new() }
    }

    fn of_replica(dir: &Path, generation: u64, home: &Path) -> Claims {
        let witness = Witness::take(&Home { name: "guest".into(), dir: home.into() }).unwrap();
        Claims { generation: Some(generation), ..of_relay(dir, 7) }.with_witness(witness)
    }

    fn kind<T>(result: Result<T>) -> Option<ArbiterFault> {
        result.err().map(|fault| fault.kind)
    }

    #[tokio::test]
    async fn each_epoch_has_one_winner_however_often_it_is_asked() {
        let dir = tempfile::tempdir().unwrap();
        let claims = of_relay(dir.path(), 7);
        claims.mark(0, NodeId(0)).await.unwrap();
        for epoch in 1..5 {
            let claim = async |node| claims.claim(epoch, NodeId(node)).await.unwrap();
            let (one, other) = tokio::join!(claim(1), claim(2));
            assert!(one == other && one == claim(1).await && one == claim(3).await);
        }
        assert_eq!(claims.winners().await.unwrap().len(), 4);
        of_relay(dir.path(), 8).mark(0, NodeId(0)).await.unwrap();
        claims.forget().await;
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        let unmounted = of_relay(&dir.path().join("gone"), 7);
        assert!(unmounted.claim(1, NodeId(1)).await.unwrap_err().to_string().contains("gone"));
    }

    #[tokio::test]
    async fn an_arbiter_without_the_marker_has_no_winner() {
        let [dir, home] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let replica = of_replica(dir.path(), 0, home.path());
        assert_eq!(kind(replica.claim(1, NodeId(1)).await), Some(ArbiterFault::Unmarked));
        assert_eq!(kind(replica.rehearse(NodeId(1)).await), Some(ArbiterFault::Unmarked));
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);

        // This is the marker of earlier releases.
        fs::write(dir.path().join(replica.key(0)), "0").unwrap();
        for _ in 0..3 {
            replica.rehearse(NodeId(1)).await.unwrap();
            assert_eq!(fs::read_dir(&dir).unwrap().count(), 2, "one rehearsal is kept");
        }
        dir.close().unwrap();
        assert_eq!(kind(replica.rehearse(NodeId(1)).await), Some(ArbiterFault::Unreachable));
    }

    #[tokio::test]
    async fn the_loser_does_not_win_in_an_older_copy_or_after_a_new_marker() {
        let [base, home] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (dir, copy) = (base.path().join("arbiter"), base.path().join("copy"));
        fs::create_dir(&dir).and(fs::create_dir(&copy)).unwrap();
        let generation = of_relay(&dir, 7).mark(0, NodeId(0)).await.unwrap();
        let [winner, loser] = [(); 2].map(|()| of_replica(&dir, generation, home.path()));
        loser.rehearse(NodeId(2)).await.unwrap();
        for file in fs::read_dir(&dir).unwrap().flatten() {
            fs::copy(file.path(), copy.join(file.file_name())).unwrap();
        }
        loser.rehearse(NodeId(2)).await.unwrap();
        assert_eq!(winner.claim(1, NodeId(1)).await.unwrap(), NodeId(1));

        fs::remove_dir_all(&dir).and_then(|()| fs::rename(&copy, &dir)).unwrap();
        assert_eq!(kind(loser.claim(1, NodeId(2)).await), Some(ArbiterFault::Restored));
        let home = Home { name: "guest".into(), dir: home.path().into() };
        let restart = of_relay(&dir, 7).with_witnesses_of(&home);
        assert_eq!(kind(restart.verify().await), Some(ArbiterFault::Restored));

        restart.mark(0, NodeId(0)).await.unwrap();
        restart.verify().await.unwrap();
        assert_eq!(kind(loser.claim(1, NodeId(2)).await), Some(ArbiterFault::Restored));
    }
}
