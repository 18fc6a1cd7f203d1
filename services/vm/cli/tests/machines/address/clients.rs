//! Ordinary TCP clients of `server.c` that check every byte.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::network::Namespace;
use crate::sandbox::wait_for;

pub(super) const SUMS: &str = "10.77.0.50:7000";
pub(super) const TOKENS: &str = "10.77.0.50:7001";
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn connect(machine: &Namespace, address: &str) -> TcpStream {
    let address = address.parse().unwrap();
    let socket = machine.within(|| TcpStream::connect_timeout(&address, TIMEOUT)).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.set_write_timeout(Some(TIMEOUT)).unwrap();
    socket
}

/// The byte that a client of [`SUMS`] sends at an offset.
fn byte(offset: u64) -> u8 {
    (offset.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8
}

/// A client of [`SUMS`], or one direction of it.
pub(super) struct Sums {
    socket: TcpStream,
    sent: u64,
    received: u64,
    sum: u8,
}

impl Sums {
    pub(super) fn new(socket: TcpStream) -> Self {
        Self { socket, sent: 0, received: 0, sum: 0 }
    }

    fn next_bytes(&self, size: u64) -> Vec<u8> {
        (self.sent..self.sent + size).map(byte).collect()
    }

    pub(super) fn send(&mut self, size: u64) {
        self.socket.write_all(&self.next_bytes(size)).unwrap();
        self.sent += size;
    }

    /// Sends without reading, until all buffers in both directions are full. Returns the number of bytes.
    pub(super) fn fill(&mut self) -> u64 {
        self.socket.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
        loop {
            match self.socket.write(&self.next_bytes(64 << 10)) {
                Ok(size) => self.sent += size as u64,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return self.sent,
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Reads and checks some bytes. Returns false at the end of the stream.
    fn receive(&mut self) -> bool {
        let mut bytes = [0; 16 << 10];
        let size = self.socket.read(&mut bytes).unwrap();
        for actual in &bytes[..size] {
            self.sum = self.sum.wrapping_add(byte(self.received));
            assert_eq!(*actual, self.sum, "byte {}", self.received);
            self.received += 1;
        }
        size > 0
    }

    pub(super) fn exchange(&mut self, size: u64) {
        self.send(size);
        while self.received < self.sent {
            assert!(self.receive(), "the stream ends early");
        }
    }

    pub(super) fn half_close(&self) {
        self.socket.shutdown(Shutdown::Write).unwrap();
    }

    /// Reads to the end of a half-closed stream, and checks that nothing is missing.
    pub(super) fn finish(mut self) {
        while self.receive() {}
        assert_eq!(self.received, self.sent);
    }
}

#[derive(Default)]
struct Progress {
    must_stop: AtomicBool,
    steps: AtomicU64,
    longest_step_us: AtomicU64,
}

/// A client on threads of its own.
pub(super) struct Busy {
    progress: Arc<Progress>,
    thread: JoinHandle<u64>,
}

/// Repeats `step` while it returns true, and records the longest one.
fn repeat(progress: &Progress, mut step: impl FnMut() -> bool) {
    let mut last = Instant::now();
    while step() {
        progress.longest_step_us.fetch_max(last.elapsed().as_micros() as u64, SeqCst);
        progress.steps.fetch_add(1, SeqCst);
        last = Instant::now();
    }
}

impl Busy {
    fn spawn(work: impl FnOnce(&Progress) -> u64 + Send + 'static) -> Self {
        let progress = Arc::new(Progress::default());
        Self { progress: progress.clone(), thread: thread::spawn(move || work(&progress)) }
    }

    /// A client that asks and waits. Each answer must continue the previous one.
    pub(super) fn asking(machine: &Namespace) -> Self {
        let (mut socket, mut answer) = (connect(machine, TOKENS), [0; 16]);
        Self::spawn(move |progress| {
            repeat(progress, || {
                thread::sleep(Duration::from_millis(5));
                let previous = answer;
                socket.write_all(b"?").unwrap();
                socket.read_exact(&mut answer).unwrap();
                assert_eq!(answer[..8], previous[8..]);
                !progress.must_stop.load(SeqCst)
            });
            16 * progress.steps.load(SeqCst)
        })
    }

    /// A client that sends without waiting for answers.
    pub(super) fn streaming(machine: &Namespace) -> Self {
        let socket = connect(machine, SUMS);
        let (mut writer, mut reader) = (Sums::new(socket.try_clone().unwrap()), Sums::new(socket));
        Self::spawn(move |progress| {
            thread::scope(|scope| {
                let reading = scope.spawn(|| repeat(progress, || reader.receive()));
                while !progress.must_stop.load(SeqCst) && !reading.is_finished() {
                    writer.send(3_000);
                    thread::sleep(Duration::from_millis(5));
                }
                writer.half_close();
            });
            assert_eq!(reader.received, writer.sent);
            writer.sent
        })
    }

    /// Waits for new answers. Returns the longest time without one since the last call.
    pub(super) fn pause(&self) -> Duration {
        let steps = self.progress.steps.load(SeqCst);
        wait_for("answers", || {
            assert!(!self.thread.is_finished(), "a client has failed");
            (self.progress.steps.load(SeqCst) > steps + 20).then_some(())
        });
        Duration::from_micros(self.progress.longest_step_us.swap(0, SeqCst))
    }

    /// Returns the number of bytes that were checked.
    pub(super) fn finish(self) -> u64 {
        self.progress.must_stop.store(true, SeqCst);
        self.thread.join().unwrap()
    }
}
