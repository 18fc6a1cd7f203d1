//! WASI, call by call. Files are tried by a program in C, among the tests of the commands.

use synod_engine::Random;
use synod_vm_core::{
    Buffer, Dialect, Divergence, Entry, Errno, Folder, Function, Inbound, Item, Need, Order,
    Outbound, Served, Setup, Step, StreamId, Time, WINDOW_BYTES, World,
};

fn word(bytes: &[u8], at: u64) -> u64 {
    u64::from_le_bytes(*bytes[at as usize..].first_chunk().unwrap())
}

/// A live guest with the file "f" in the folder at descriptor 3, and a listener at 4.
struct Live {
    world: World,
    buffer: Buffer,
    memory: Vec<u8>,
    dialect: Dialect,
    now_ns: u64,
}

fn setup() -> Setup {
    let items = [("f".to_owned(), (Item::File("0123456789".into()), 77))].into();
    Setup {
        folders: vec![Folder { name: "/".into(), items, ..Folder::default() }],
        listeners: 1,
        disk_bytes: 1 << 20,
        ..Setup::default()
    }
}

impl Live {
    fn new(dialect: Dialect, memory_bytes: usize) -> Self {
        let mut buffer = Buffer::default();
        buffer.order(Order::GoLive);
        Self {
            world: World::new(&setup()),
            buffer,
            memory: vec![0; memory_bytes],
            dialect,
            now_ns: 0,
        }
    }

    /// Sleeps take no time. `None` if it waits for an input, or has ended.
    fn call(&mut self, function: Function, args: &[u64]) -> Option<Errno> {
        loop {
            let need = match self.world.call(self.dialect, function, args, &mut self.memory) {
                Step::Return(errno) => return Some(errno),
                Step::Need(need) => need,
                Step::End(_) => return None,
            };
            let host = Time { wall_ns: 1, monotonic_ns: self.now_ns };
            match self.buffer.serve(&mut self.world, need, host, |bytes| bytes.fill(7)).unwrap() {
                Served::Entry => {}
                Served::Wait(time) => self.now_ns += time?.as_nanos() as u64,
            }
        }
    }

    fn ok(&mut self, function: Function, args: &[u64]) {
        assert_eq!(self.call(function, args), Some(Errno::Success), "{function:?}");
    }

    fn put(&mut self, at: usize, words: &[u64]) {
        let bytes: Vec<_> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        self.memory[at..][..bytes.len()].copy_from_slice(&bytes);
    }

    fn sent_bytes(&mut self) -> usize {
        self.buffer.collect(&mut self.world);
        let outputs = self.buffer.take().unwrap_or_default().outputs;
        outputs
            .iter()
            .map(|output| if let Outbound::Data(_, data) = output { data.len() } else { 0 })
            .sum()
    }
}

#[test]
fn the_dialects_differ_in_filestat_whence_and_clock_subscriptions() {
    for (dialect, end, size_at, clock_at) in
        [(Dialect::Preview1, 2, 32, 16), (Dialect::Unstable, 1, 24, 24)]
    {
        let mut live = Live::new(dialect, 1024);
        live.memory[0] = b'f';
        live.ok(Function::PathOpen, &[3, 0, 0, 1, 0, 2, 0, 0, 8]);
        live.ok(Function::FdSeek, &[5, -3_i64 as u64, end, 16]);
        live.ok(Function::FdFilestatGet, &[5, 100]);
        assert_eq!(
            [8, 16, 100 + size_at, 116 + size_at].map(|at| word(&live.memory, at)),
            [5, 7, 10, 77]
        );
        live.put(200, &[42]);
        live.put(200 + clock_at, &[1, 5_000]);
        live.ok(Function::PollOneoff, &[200, 300, 1, 400]);
        assert_eq!((live.now_ns, word(&live.memory, 300), word(&live.memory, 400)), (5_000, 42, 1));
    }
}

#[test]
fn a_write_beyond_the_window_waits_for_credit_or_is_short() {
    let (window, client) = (WINDOW_BYTES as usize, StreamId::FIRST_CONNECTION);
    let mut live = Live::new(Dialect::Preview1, 2 * window);
    live.put(0, &[(window as u64 + 100) << 32]);
    assert_eq!(live.call(Function::FdWrite, &[1, 0, 1, 8]), None);
    assert_eq!(
        (live.sent_bytes(), live.call(Function::FdWrite, &[1, 0, 1, 8]), live.sent_bytes()),
        (window, None, 0)
    );
    let inputs = vec![Inbound::Credit(StreamId::STDOUT, 1_000), Inbound::Connected(client, 0)];
    live.buffer.order(Order::Deliver(inputs));
    live.ok(Function::FdWrite, &[1, 0, 1, 8]);
    assert_eq!((live.sent_bytes(), word(&live.memory, 8)), (100, window as u64 + 100));

    const NONBLOCK: u64 = 4;
    live.ok(Function::SockAccept, &[4, NONBLOCK, 16]);
    assert_eq!(live.call(Function::FdRead, &[5, 0, 1, 8]), Some(Errno::Again));
    live.ok(Function::SockSend, &[5, 0, 1, 0, 8]);
    assert_eq!(word(&live.memory, 8), window as u64);
    assert_eq!(live.call(Function::SockSend, &[5, 0, 1, 0, 8]), Some(Errno::Again));
    live.buffer.order(Order::Deliver(vec![Inbound::Broken(client)]));
    assert_eq!(live.call(Function::SockSend, &[5, 0, 1, 0, 8]), Some(Errno::Pipe));
}

#[test]
fn a_divergence_is_reported_at_the_first_call_that_differs() {
    let mut live = Live::new(Dialect::Preview1, 64);
    let calls = |odd| (1..=3_000).map(move |call| [1, if call == odd { 16 } else { 8 }]);
    calls(0).for_each(|args| live.ok(Function::ClockResGet, &args));
    let log: Vec<Entry> = live.buffer.take().unwrap().entries;
    for odd in [1, 700, 1_024, 1_025, 2_048] {
        let (mut world, mut log, mut memory) = (World::new(&setup()), log.iter(), [0; 64]);
        let replayed = calls(odd).try_for_each(|args| {
            while world.call(Dialect::Preview1, Function::ClockResGet, &args, &mut memory)
                == Step::Need(Need::Now)
            {
                world.take_in(log.next().unwrap())?;
            }
            Ok(())
        });
        assert_eq!(replayed, Err(Divergence { call: odd, function: Some(Function::ClockResGet) }));
    }
}

#[test]
fn no_calls_make_a_world_panic_and_every_function_can_succeed() {
    let (mut random, mut succeeded) = (Random::new(1), std::collections::BTreeSet::new());
    for round in 0..300 {
        let mut live = Live::new([Dialect::Preview1, Dialect::Unstable][round % 2], 256);
        live.buffer.order(Order::Deliver(vec![
            Inbound::Connected(StreamId(4), 0),
            Inbound::Data(StreamId(4), "hello".into()),
            Inbound::End(StreamId(4)),
            Inbound::End(StreamId::STDIN),
        ]));
        for _ in 0..2_000 {
            live.memory[..16].copy_from_slice(b"fa/b/../f/./a/b/");
            live.put(16, &[32 | 9 << 32, 64 | 3 << 32]);
            let function = Function::ALL[random.below(Function::ALL.len() as u64) as usize];
            let args = function.parameters().chars().map(|width| match random.below(12) {
                0 if width == 'I' => random.bits() >> random.below(64),
                0 => random.bits() >> random.between(32, 63),
                1 => [16, 66, 128, u32::MAX.into()][random.below(4) as usize],
                2..6 => [1, 3][random.below(2) as usize],
                _ => random.below(7),
            });
            let args: Vec<_> = args.collect();
            let closes_the_folder =
                matches!(function, Function::FdClose | Function::FdRenumber) && round % 10 > 0;
            let errno =
                if closes_the_folder { Some(Errno::Badf) } else { live.call(function, &args) };
            succeeded.extend((errno == Some(Errno::Success)).then_some(function.name()));
            if errno.is_none() && function != Function::ProcExit {
                // A guest that waits makes no other call, so this one gets what it may wait for.
                let client = StreamId(5 + live.world.calls());
                live.buffer.order(Order::Deliver(vec![
                    Inbound::Connected(client, 0),
                    Inbound::End(client),
                ]));
                if live.call(function, &args).is_none() {
                    break;
                }
            }
        }
        assert!(live.world.changes().is_some());
    }
    let never: Vec<_> = Function::ALL
        .iter()
        .map(|function| function.name())
        .filter(|name| !succeeded.contains(name))
        .collect();
    assert_eq!(never, ["fd_fdstat_set_rights", "proc_exit", "proc_raise"]);
}
