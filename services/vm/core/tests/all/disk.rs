//! The virtual disk: the rights that it reports, and the write-back of its changes.

use std::collections::BTreeMap;

use synod_codec::{decode, to_vec};
use synod_engine::{NodeId, Random};
use synod_vm_core::{
    Buffer, Change, Dialect, Errno, Folder, Function, Inbound, Item, Order, Outbound, Piece,
    Served, Setup, Step, StreamId, Time, Update, World, WriterReply,
};

const ROOT: u64 = 3;
const CREATE: u64 = 1;
const DIRECTORY: u64 = 2;
const SEEK: u64 = 1 << 2;
const WRITE: u64 = 1 << 6;
const LARGE_BYTES: usize = 200_000;

/// The behaviour of the folder writer.
#[derive(Clone, Copy, PartialEq)]
enum Writer {
    Works,
    /// Applies this many changes of each transfer, and reports a failure.
    FailsAfter(usize),
    Silent,
}

/// A live guest with the files "large" and "d/small", and a model of its host.
struct Machine {
    world: World,
    buffer: Buffer,
    memory: Vec<u8>,
    now_ns: u64,
    writer: Writer,
    host: BTreeMap<String, Item>,
    received: Vec<u8>,
    transfers: Vec<Vec<Change>>,
    log_syncs: usize,
}

fn apply(host: &mut BTreeMap<String, Item>, changes: &[Change]) {
    for Change { path, update, .. } in changes {
        match update {
            Update::Remove => host.remove(path),
            Update::Put(item) => host.insert(path.clone(), item.clone()),
            Update::Patch(patch) => {
                let Item::File(old) = &host[path] else { panic!("{path} is not a file") };
                assert_eq!(old.len() as u64, patch.old_size_bytes);
                let mut bytes = old[..patch.kept_bytes as usize].to_vec();
                bytes.resize(patch.size_bytes as usize, 0);
                for (at, data) in &patch.ranges {
                    bytes[*at as usize..][..data.len()].copy_from_slice(data);
                }
                host.insert(path.clone(), Item::File(bytes.into()))
            }
        };
    }
}

impl Machine {
    fn new() -> Self {
        let host = BTreeMap::from([
            ("large".to_owned(), Item::File(vec![1; LARGE_BYTES].into())),
            ("d".to_owned(), Item::Directory),
            ("d/small".to_owned(), Item::File("small".into())),
        ]);
        let items = host.iter().map(|(path, item)| (path.clone(), (item.clone(), 5))).collect();
        let folders = vec![Folder { name: "/".into(), items, ..Folder::default() }];
        let mut buffer = Buffer::default();
        buffer.order(Order::GoLive);
        Self {
            world: World::new(&Setup { folders, disk_bytes: 16 << 20, ..Setup::default() }),
            buffer,
            memory: vec![7; 1024],
            now_ns: 0,
            writer: Writer::Works,
            host,
            received: Vec::new(),
            transfers: Vec::new(),
            log_syncs: 0,
        }
    }

    fn call(&mut self, function: Function, args: &[u64]) -> Errno {
        loop {
            let step = self.world.call(Dialect::Preview1, function, args, &mut self.memory);
            self.buffer.collect(&mut self.world);
            let progress = self.buffer.take().unwrap_or_default();
            self.log_syncs += usize::from(progress.has_synced);
            for output in progress.outputs {
                if let Outbound::Data(StreamId::CHANGES, data) = output {
                    self.receive(&decode(&data).unwrap());
                }
            }
            let need = match step {
                Step::Return(errno) => return errno,
                Step::Need(need) => need,
                Step::End(ending) => panic!("the guest {ending}"),
            };
            let time = Time { wall_ns: 1, monotonic_ns: self.now_ns };
            let served = self.buffer.serve(&mut self.world, need, time, |_| ()).unwrap();
            if let Served::Wait(time) = served {
                self.now_ns += time.expect("the wait is bounded").as_nanos() as u64;
            }
        }
    }

    fn receive(&mut self, piece: &Piece) {
        self.received.truncate(piece.offset as usize);
        self.received.extend_from_slice(&piece.data);
        let reply = match self.writer {
            Writer::Silent => return,
            _ if (self.received.len() as u64) < piece.size_bytes => {
                WriterReply::Received(piece.transfer, self.received.len() as u64)
            }
            writer => {
                let changes = decode::<Option<Vec<Change>>>(&self.received).unwrap().unwrap();
                let (count, reply) = match writer {
                    Writer::FailsAfter(count) => (count, WriterReply::Failed(piece.transfer)),
                    _ => (usize::MAX, WriterReply::Written(piece.transfer)),
                };
                apply(&mut self.host, &changes[..count.min(changes.len())]);
                self.transfers.push(changes);
                reply
            }
        };
        self.buffer.order(Order::Deliver(vec![reply.into()]));
    }

    /// Delivers an input during a call that reads the clock.
    fn deliver(&mut self, input: Inbound) {
        self.buffer.order(Order::Deliver(vec![input]));
        self.call(Function::ClockTimeGet, &[0, 0, 0]);
    }

    /// Puts a path at this address, and returns its length.
    fn path(&mut self, at: usize, path: &str) -> u64 {
        self.memory[at..][..path.len()].copy_from_slice(path.as_bytes());
        path.len() as u64
    }

    fn word(&self, at: usize) -> u64 {
        u64::from_le_bytes(*self.memory[at..].first_chunk().unwrap())
    }

    fn open(&mut self, path: &str, flags: u64, rights: u64) -> Option<u64> {
        let args = [ROOT, 0, 100, self.path(100, path), flags, rights, 0, 0, 0];
        (self.call(Function::PathOpen, &args) == Errno::Success).then(|| self.word(0) & 0xffff)
    }

    /// Opens a file for writing, and makes one call on it.
    fn on_file(&mut self, path: &str, function: Function, args: &[u64]) {
        let Some(fd) = self.open(path, CREATE, WRITE) else { return };
        self.memory[16..24].copy_from_slice(&(100_u64 | 20 << 32).to_le_bytes());
        assert_eq!(self.call(function, &[&[fd], args].concat()), Errno::Success);
        self.call(Function::FdClose, &[fd]);
    }

    fn write(&mut self, path: &str, offset: u64) {
        self.on_file(path, Function::FdPwrite, &[16, 1, offset, 0]);
    }

    fn on_path(&mut self, function: Function, path: &str) {
        let length = self.path(100, path);
        self.call(function, &[ROOT, 100, length]);
    }

    fn rename(&mut self, from: &str, to: &str) {
        let args = [ROOT, 100, self.path(100, from), ROOT, 200, self.path(200, to)];
        self.call(Function::PathRename, &args);
    }

    fn link(&mut self, from: &str, to: &str) -> Errno {
        let args = [ROOT, 0, 100, self.path(100, from), ROOT, 200, self.path(200, to)];
        self.call(Function::PathLink, &args)
    }

    fn sync(&mut self) {
        assert_eq!(self.call(Function::FdSync, &[ROOT]), Errno::Success);
    }

    fn is_host_current(&self) -> bool {
        let mut expected = BTreeMap::new();
        apply(&mut expected, &self.world.changes().unwrap());
        self.host == expected
    }
}

#[test]
fn a_directory_reports_only_rights_with_which_it_can_be_opened() {
    const SET_SIZE: u64 = 1 << 19 | 1 << 22;
    let mut machine = Machine::new();
    let directory = machine.open("d", DIRECTORY, SEEK).unwrap();
    for fd in [ROOT, directory] {
        machine.call(Function::FdFdstatGet, &[fd, 32]);
        let (rights, inherited) = (machine.word(40), machine.word(48));
        assert_eq!((rights & (SEEK | SET_SIZE), inherited & WRITE), (0, WRITE));
        assert!(machine.open(".", DIRECTORY, rights).is_some());
    }
}

#[test]
fn a_hard_link_whose_name_ends_in_a_slash_is_refused() {
    let mut machine = Machine::new();
    assert_eq!(machine.link("large", "new/"), Errno::Noent);
    assert_eq!(machine.link("large", "new"), Errno::Success);
}

#[test]
fn a_sync_sends_only_the_changed_blocks_and_nothing_is_sent_without_one() {
    let mut machine = Machine::new();
    machine.write("large", 100_000);
    machine.write("temporary", 0);
    machine.on_path(Function::PathUnlinkFile, "temporary");
    assert!(machine.transfers.is_empty());
    machine.sync();
    machine.sync();
    assert_eq!((machine.transfers.concat().len(), machine.log_syncs), (1, 1));
    assert!(machine.received.len() < 5_000 && machine.is_host_current());
}

#[test]
fn renaming_or_removing_a_synced_file_is_a_sync() {
    let mut machine = Machine::new();
    machine.on_file("journal", Function::FdDatasync, &[]);
    machine.rename("journal", "d/journal");
    assert!(machine.host.contains_key("d/journal"));
    machine.on_path(Function::PathUnlinkFile, "d/journal");
    assert!(machine.is_host_current());
}

#[test]
fn a_silent_writer_delays_one_sync_and_the_next_writer_gets_whole_files() {
    let mut machine = Machine::new();
    machine.writer = Writer::Silent;
    let mut sizes = Vec::new();
    for index in 0..200 {
        machine.write("large", 0);
        machine.write(&format!("file-{index}"), 0);
        machine.sync();
        machine.on_path(Function::PathUnlinkFile, &format!("file-{index}"));
        sizes.push(to_vec(&machine.world).len());
    }
    assert!(sizes[199] < sizes[10] + 100, "the state grows: {sizes:?}");
    assert_eq!((machine.now_ns, machine.log_syncs), (5_000_000_000, 200));
    machine.writer = Writer::Works;
    machine.deliver(Inbound::Attached(NodeId(9)));
    let is_patch = |change: &Change| matches!(change.update, Update::Patch(_));
    assert!(machine.is_host_current() && !machine.transfers.concat().iter().any(is_patch));
}

#[test]
fn the_host_equals_the_disk_after_any_operations_and_partly_applied_transfers() {
    const PATHS: [&str; 9] = ["large", "f", "d", "e", "d/small", "d/e", "e/f", "e/e", "d/e/f"];
    for seed in 0..40 {
        let (mut machine, mut random) = (Machine::new(), Random::new(seed));
        for step in 0..150 {
            let [path, other] = [(); 2].map(|()| PATHS[random.below(9) as usize]);
            let offset = random.below(LARGE_BYTES as u64) >> (8 * random.below(2));
            match random.below(11) {
                0 | 1 => machine.write(path, offset),
                2 => machine.on_file(path, Function::FdFilestatSetSize, &[offset]),
                3 => machine.on_path(Function::PathCreateDirectory, path),
                4 => machine.on_path(Function::PathRemoveDirectory, path),
                5 => machine.on_path(Function::PathUnlinkFile, path),
                6 | 7 => machine.rename(path, other),
                8 => _ = machine.link(path, other),
                9 => {
                    machine.writer = Writer::FailsAfter(random.below(4) as usize);
                    machine.sync();
                }
                _ => {
                    machine.writer = Writer::Works;
                    machine.deliver(WriterReply::Ready.into());
                    machine.sync();
                    assert!(machine.is_host_current(), "seed {seed}, step {step}");
                }
            }
        }
    }
}
