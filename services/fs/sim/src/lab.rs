//! The file system in the lab: a master, some chunk servers, and a client with one file. The chunk
//! servers, their disks, the client and the checker are those of the seeded runs.

mod endpoint;
mod master;
mod user;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::{Narrative, NodeId, SmallMap, Unchecked, Violation, Without};
use synod_error::{ErrorMessage, bail};
use synod_fs_namespace::chunks::{Chunk, Fault, Handle};
use synod_lab::{Action, Setting, Setup, SimOf, Spec, System, Textbook, running};
use synod_sim::{Rng, Sim, Transport};

use crate::checker::value_of;
use crate::disk::Disk;
use crate::world::World;
use endpoint::{Endpoint, Host, Packet};
use master::LoneMaster;
use user::ClientState;

/// The chunk servers are the nodes from 1 on.
pub(crate) const MASTER: NodeId = NodeId(8);
const CLIENT: NodeId = NodeId(9);
const NOTHING_LOST: &str = "No Committed Write Is Lost";
/// Maximum virtual time for each stage of the preparation.
const PREPARATION: Duration = Duration::from_secs(30);

pub static LAB: Spec = Spec {
    title: "File system",
    group: "Services",
    about: "A file is split into chunks with three copies each. A master grants leases to write them.",
    picture: "fs",
    settings: &[
        Setting::number("servers", "Chunk servers", 3, 5, 4),
        Setting::number("chunks", "Chunks", 1, 3, 2),
        Setting::choice("data", "Data travels", &["inline", "along-chain"]),
    ],
    // The later rules concern truncation, packs and objects, which the lab does not have.
    rules: synod_fs_namespace::chunks::RULES.split_at(4).0,
    meanings: synod_fs_namespace::chunks::MEANINGS.split_at(4).0,
    invariants: &[
        (NOTHING_LOST, "Some holder of each chunk has an intact copy of its committed version."),
        (
            "Reads See What Was Acknowledged",
            "A read returns the last acknowledged write, or a later one.",
        ),
        ("No Damaged Byte Is Served", "No damaged byte reaches the client."),
        ("A Failed Write Has No Effect", "A write that was reported as failed has no effect."),
        ("A Write Has Two Copies", "Every write goes to at least two servers."),
    ],
    textbook: &Textbook::new(
        "Ghemawat, Gobioff and Leung, The Google File System (2003)",
        "https://research.google.com/archive/gfs-sosp2003.pdf",
        &[
            "This is not GFS: here a write takes effect when the master commits it. In GFS the replicas apply it, and the master takes no part. The system \"GFS\" shows the paper's write.",
            "A failed write has no effect, and a record is appended exactly once. In GFS, replicas may differ after a failure, and a record may be there twice.",
            "A lease is a version in the master's log, and can be revoked at once. In GFS it expires after 60 s.",
            "The master keeps the holders of each chunk in its log, and needs no locks on paths. GFS asks the chunkservers, and locks each path.",
            "In the lab, the master is one node whose log commits at once, and each chunk holds one word.",
        ],
    ),
    actions: &[
        Action::global("write", "Write to a chunk").with("chunk", "A"),
        Action::global("read", "Read a chunk").with("chunk", "A"),
        Action::on_node("damage", "Damage the disk"),
        Action::on_node("rollback", "Restore an old backup"),
    ],
    scenarios: &[
        include_str!("../scenarios/normal.txt"),
        include_str!("../scenarios/server-crash.txt"),
        include_str!("../scenarios/checksum.txt"),
        include_str!("../scenarios/stale-copy.txt"),
        include_str!("../scenarios/old-lease.txt"),
    ],
    latency_ms: 40,
    ..Spec::of::<FileSystem>("fs")
};

/// The part of the [`World`] that exists only in the lab.
pub(crate) struct Stage {
    master: RefCell<LoneMaster>,
    client: RefCell<ClientState>,
    /// The packets that the running node has yet to send.
    outbox: RefCell<Vec<(NodeId, Packet)>>,
    /// Whether writes push their bytes along the chain first, as large writes do.
    pushes_data: bool,
}

impl Stage {
    /// The file's chunks as the master has committed them, by index.
    fn chunks(&self) -> BTreeMap<u32, Chunk> {
        let file = self.client.borrow().file;
        file.map(|file| self.master.borrow().chunks(file)).unwrap_or_default()
    }

    pub(crate) fn chunk_letter(&self, handle: Handle) -> Option<char> {
        let mut chunks = self.chunks().into_iter();
        chunks.find(|(_, chunk)| chunk.handle == handle).map(|(index, _)| letter(index))
    }
}

/// The name of the chunk with this index.
fn letter(index: u32) -> char {
    char::from(b'A' + index as u8)
}

/// The name of a value. Words keep the contents apart from the numbers of versions and leases.
fn word(value: u32) -> String {
    const WORDS: [&str; 8] =
        ["apple", "banana", "cherry", "fig", "grape", "lemon", "mango", "plum"];
    let Some(index) = (value as usize).checked_sub(1) else { return "nothing".into() };
    match (WORDS[index % WORDS.len()], index / WORDS.len()) {
        (word, 0) => word.into(),
        (word, round) => format!("{word}-{}", round + 1),
    }
}

struct FileSystem {
    world: Rc<World>,
    chunks: u32,
    /// The servers' disks as they were at the first step.
    backups: SmallMap<NodeId, Disk>,
}

/// A server's copy of a chunk, compared with the committed state.
fn describe_copy(disk: &Disk, node: NodeId, chunk: &Chunk) -> Option<Value> {
    let is_holder = chunk.holders.contains(&node);
    let Some(stamps) = disk.stamps(chunk.handle) else {
        return is_holder.then(|| json!({ "state": "missing", "value": null, "prepared": null }));
    };
    let value = |stamp| {
        let bytes = disk.inspect(&Chunk { stamp, ..chunk.clone() }, Without::default());
        bytes.map(|bytes| word(value_of(&bytes)))
    };
    let is_prepared = |stamp: &&synod_fs_namespace::chunks::Stamp| chunk.stamp.precedes(**stamp);
    let base = stamps.iter().rfind(|stamp| !is_prepared(stamp)).unwrap_or(&stamps[0]);
    let own = value(if stamps.contains(&chunk.stamp) { chunk.stamp } else { *base });
    let state = match own {
        Err(Fault::Damaged) => "damaged",
        _ if !stamps.contains(&chunk.stamp) => "stale",
        _ if is_holder => "current",
        _ => "unlisted",
    };
    let own = own.ok();
    // A repair prepares a state with the same contents, which is of no interest.
    let prepared = stamps.iter().rfind(is_prepared).and_then(|stamp| value(*stamp).ok());
    Some(
        json!({ "state": state, "prepared": prepared.filter(|new| Some(new) != own.as_ref()), "value": own }),
    )
}

impl FileSystem {
    fn describe_chunks(&self) -> Value {
        let stage = self.world.stage();
        let leases: Vec<_> = stage.master.borrow().state().leases().collect();
        let chunks = stage.chunks().into_iter().map(|(index, chunk)| {
            let lease = leases.iter().find(|lease| lease.handle == chunk.handle);
            let lease =
                lease.map(|lease| json!({ "number": lease.version.0, "chain": lease.chain }));
            let mut holders = chunk.holders;
            holders.sort_unstable();
            let view = json!({ "version": chunk.stamp.serial, "holders": holders, "lease": lease });
            (letter(index).to_string(), view)
        });
        Value::Object(chunks.collect())
    }

    fn request(
        &self,
        sim: &mut SimOf<Self>,
        is_write: bool,
        name: &str,
    ) -> Result<String, ErrorMessage> {
        let index =
            (0..self.chunks).find(|index| name.eq_ignore_ascii_case(&letter(*index).to_string()));
        let index = index.ok_or(format!("the chunks are A to {}", letter(self.chunks - 1)))?;
        let client = self.world.stage().client.borrow();
        let file = client
            .file
            .ok_or("the file was not created, since the latency exceeds the timeouts")?;
        if client.is_busy() {
            bail!("the client still waits for its last request");
        }
        drop(client);
        let submitted = sim.with_app(CLIENT, |host, context| {
            let value = self.world.submit(file, index, is_write);
            host.run(context);
            value
        });
        Ok(match submitted.ok_or("the client is down")? {
            Some(value) => {
                format!("The client began to write {} to chunk {}.", word(value), letter(index))
            }
            None => format!("The client began to read chunk {}.", letter(index)),
        })
    }
}

impl System for FileSystem {
    type Engine = Endpoint;
    type App = Host;
    type Invariants = Unchecked;
    type Workload = ();

    const NEEDS_ORDER: bool = true;

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let plan = setup.plan(Transport::Sessions);
        let stage = Stage {
            master: RefCell::new(LoneMaster::new(setup.rules())),
            client: RefCell::default(),
            outbox: RefCell::default(),
            pushes_data: setup.choice("data") != "inline",
        };
        let world = World::new(&plan, setup.rules(), Some(stage));
        let servers = (1..=setup.number("servers")).map(NodeId);
        world.disks.replace(servers.clone().map(|id| (id, Disk::default())).collect());
        world.rng.replace(Rng::new(setup.seed()));
        world.is_narrated.set(true);
        let nodes = servers.chain([MASTER, CLIENT]).map(|node| (node, ()));
        let sim = Sim::new(plan, nodes, world.clone(), Unchecked, ());
        Ok((Self { world, chunks: setup.number("chunks") as u32, backups: SmallMap::new() }, sim))
    }

    /// Creates the file once all servers have reported.
    fn start(&mut self, sim: &mut SimOf<Self>) {
        let (world, stage) = (&self.world, self.world.stage());
        sim.run_until(PREPARATION, |_| stage.master.borrow().live_servers() == world.servers());
        sim.with_app(CLIENT, |host, context| {
            world.tasks.spawn(Some(CLIENT), world.clone().create_file(self.chunks));
            host.run(context);
        });
        sim.run_until(PREPARATION, |sim| {
            stage.client.borrow().file.is_some() && sim.in_flight().is_empty()
        });
        self.backups = world.disks.borrow().iter().map(|(id, disk)| (*id, disk.copy())).collect();
        world.sentences.take();
    }

    fn label(&self, node: NodeId) -> String {
        match node {
            MASTER => "master".into(),
            CLIENT => "client".into(),
            server => format!("server {}", server.0),
        }
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let role = |role| if sim.engine(node).is_some() { role } else { "down" };
        let stage = self.world.stage();
        match node {
            CLIENT => json!({ "role": role("client"), "requests": stage.client.borrow().recent() }),
            MASTER => {
                let master = stage.master.borrow();
                let (epoch, up, chunks) =
                    (master.epoch, master.live_servers(), self.describe_chunks());
                json!({ "role": role("master"), "epoch": epoch, "servers_up": up, "chunks": chunks })
            }
            server => {
                let disk = self.world.disk(server);
                let copies = stage.chunks().into_iter().filter_map(|(index, chunk)| {
                    Some((letter(index).to_string(), describe_copy(&disk, server, &chunk)?))
                });
                json!({ "role": role("server"), "copies": Value::Object(copies.collect()) })
            }
        }
    }

    fn overview(&self, _: &SimOf<Self>) -> Value {
        json!({ "last": self.world.stage().client.borrow().recent().pop() })
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        let [word] = words else { bail!("`{name}` takes one argument") };
        if let "write" | "read" = name {
            return self.request(sim, name == "write", word);
        }
        let server = running(sim, word)?;
        let backup = self.backups.get(&server).ok_or(format!("{server} is not a chunk server"))?;
        if name == "damage" {
            self.world.disk(server).damage();
            return Ok(format!(
                "A byte changed in every chunk on the disk of server {}.",
                server.0
            ));
        }
        sim.crash(server);
        *self.world.disk(server) = backup.copy();
        sim.restart(server);
        // The crash is a part of the restore, and needs no sentence of its own.
        sim.narrative_mut().map(Narrative::take);
        Ok(format!("Server {} was restored from a backup of the first step.", server.0))
    }

    fn notes(&mut self, _: &mut SimOf<Self>) -> Vec<String> {
        self.world.sentences.take().into_iter().map(|sentence| sentence + ".").collect()
    }

    fn check(&self, _: &SimOf<Self>) -> Vec<Violation> {
        let disks = self.world.disks.borrow();
        let is_lost = |(_, chunk): &(u32, Chunk)| {
            chunk.holders.iter().all(|id| disks[id].inspect(chunk, Without::default()).is_err())
        };
        let lost = self.world.stage().chunks().into_iter().find(is_lost);
        Vec::from_iter(lost.map(|(index, chunk)| {
            let (version, chunk) = (chunk.stamp.serial, letter(index));
            let detail =
                format!("no holder of chunk {chunk} has an intact copy of version {version}");
            Violation { invariant: NOTHING_LOST, detail }
        }))
    }

    fn kind(packet: &Packet) -> String {
        packet.label.kind.into()
    }
}
