//! The addresses and certificates with which a host reaches the store that is a guest's arbiter.
//!
//! Two files hold them, which every connection reads again. They are beside the guest's home,
//! because a command that joins needs them before the home exists.

use std::fs;
use std::io::{self, Write};
use std::path::{self, Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_io::file::{PRIVATE_MODE, Replacement};
use synod_tls::{Connector, Files};

use crate::error::cannot;
use crate::{Home, Result, Ticket};

/// Maximum number of learned addresses.
const MAX_ADDRESSES: usize = 32;

/// The settings of the last command on this host that has named the store.
#[derive(Default, Serialize, Deserialize)]
struct Given {
    addresses: Vec<String>,
    /// The authority's certificate, and a certificate with its key. No secret is copied.
    tls: Option<(PathBuf, Option<(PathBuf, PathBuf)>)>,
}

/// The nodes of a store in which a guest's marker was found.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Members {
    /// The id of the guest. Successive guests of `synod vm up` share a key, and so the file.
    pub(super) machine: u64,
    pub(super) cluster: Option<u64>,
    /// The client addresses, those that have answered last at the front.
    pub(super) addresses: Vec<String>,
    /// Whether the store needs the nodes on this host for a majority.
    #[serde(skip)]
    pub(crate) needs_this_host: bool,
}

pub(crate) struct Route {
    given: PathBuf,
    learned: PathBuf,
}

fn load<T: DeserializeOwned + Default>(path: &Path) -> T {
    fs::read(path).ok().and_then(|bytes| synod_codec::decode(&bytes).ok()).unwrap_or_default()
}

fn store(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let bytes = synod_codec::to_vec(value);
    let mut file = Replacement::create_unique(path, PRIVATE_MODE)?;
    file.write_all(&bytes)?;
    file.commit().map(drop)
}

fn without_repeats(addresses: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut ticket = Ticket { key: 0, addresses: Vec::new() };
    ticket.extend(addresses);
    ticket.addresses
}

impl Route {
    /// The route of the machine with this key.
    pub(crate) fn of(key: u128) -> Result<Self> {
        Ok(Self::in_dir(&Home::base()?, key))
    }

    pub(crate) fn in_dir(dir: &Path, key: u128) -> Self {
        let digest = Ticket { key, addresses: Vec::new() }.digest();
        let path = |kind| dir.join(format!(".arbiter-{digest:08x}.{kind}"));
        Self { given: path("given"), learned: path("learned") }
    }

    pub(super) fn give(&self, addresses: &[String]) -> Result<()> {
        // Later commands may run in another directory.
        let files = Connector::current().environment();
        let file = |name| path::absolute(&files.iter().find(|(own, _)| *own == name)?.1).ok();
        let own = file("SYNOD_CA").map(|ca| (ca, file("SYNOD_CERT").zip(file("SYNOD_KEY"))));
        // A command that names only addresses leaves the certificates as they were.
        let tls = own.or_else(|| load::<Given>(&self.given).tls);
        let given = Given { addresses: addresses.to_vec(), tls };
        store(&self.given, &given).map_err(cannot("write", &self.given))
    }

    /// The connector for the stored certificates. The environment adds to them, or overrides them.
    pub(super) fn connector(&self) -> io::Result<Connector> {
        match load::<Given>(&self.given).tls {
            Some((ca, own)) => {
                let mut files = Files::trusting(ca);
                files.own = own;
                Connector::from_environment(Some(files))
            }
            None => Ok(Connector::current()),
        }
    }

    pub(crate) fn members(&self, machine: u64) -> Members {
        let stored = Some(load::<Members>(&self.learned)).filter(|known| known.machine == machine);
        stored.unwrap_or(Members { machine, ..Members::default() })
    }

    /// All addresses to try. `first` are those with which the guest was created.
    pub(super) fn addresses(&self, known: &Members, first: &[String]) -> Vec<String> {
        let given = load::<Given>(&self.given).addresses;
        without_repeats([&known.addresses[..], &given, first].concat())
    }

    /// Stores the addresses that have answered this host before the others, and drops the removed.
    pub(super) fn update(&self, answered: &Members, removed: &[String]) {
        let mut earlier = self.members(answered.machine).addresses;
        earlier.retain(|address| !removed.contains(address));
        self.save(answered, [answered.addresses.clone(), earlier].concat());
    }

    /// Adds the addresses that have answered another host. The order of this host's stays.
    pub(crate) fn add(&self, other: &Members) {
        let known = self.members(other.machine).addresses;
        let new = other.addresses.iter().filter(|address| !known.contains(address));
        self.save(other, new.chain(&known).cloned().collect());
    }

    fn save(&self, source: &Members, addresses: Vec<String>) {
        let mut addresses = without_repeats(addresses);
        addresses.truncate(MAX_ADDRESSES);
        let members = Members { addresses, needs_this_host: false, ..*source };
        // After a failed write the earlier addresses remain, and the next rehearsal tries again.
        if members.cluster.is_some() && members != self.members(members.machine) {
            store(&self.learned, &members).ok();
        }
    }

    pub(crate) fn remove(&self) {
        fs::remove_file(&self.given).ok();
        fs::remove_file(&self.learned).ok();
    }
}
