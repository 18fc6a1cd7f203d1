//! Measures the limits of this machine, for comparison with the cluster's results.
//!
//! A put waits for one sync and two hops between processes. A loaded cluster is limited by loopback
//! and memory bandwidth.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{hint, io, thread};

/// Sizes of the writes that are synced, in bytes.
const WRITES: [usize; 3] = [4 << 10, 64 << 10, 256 << 10];
const FILE_BYTES: usize = 64 << 20;
/// Duration of each measurement.
const TIME: Duration = Duration::from_millis(700);
const STREAM_BYTES: usize = 64 << 10;

/// The measured limits of a machine.
#[derive(Debug)]
pub struct Machine {
    /// Latency of a write plus sync, for each write size in bytes.
    pub syncs: Vec<(usize, Times)>,
    /// Round-trip time of one byte over the loopback.
    pub round_trips: Times,
    /// Bytes a second over one connection of the loopback.
    pub stream: f64,
    /// Bytes a second that one thread copies in memory.
    pub copy: f64,
}

/// Measures this machine, and the disk of `dir`: 64 MiB are written there and removed.
/// Fails if the disk or the loopback cannot be used.
pub fn measure(dir: &Path) -> io::Result<Machine> {
    let (syncs, round_trips) = (time_syncs(dir)?, round_trips()?);
    Ok(Machine { syncs, round_trips, stream: stream()?, copy: copy() })
}

/// Measured durations in nanoseconds, sorted.
#[derive(Debug)]
pub struct Times(Vec<u64>);

impl Times {
    /// Times `what` repeatedly for `TIME`.
    fn of(mut what: impl FnMut(u64) -> io::Result<()>) -> io::Result<Self> {
        let (begin, mut times) = (Instant::now(), Vec::new());
        while begin.elapsed() < TIME {
            let start = Instant::now();
            what(times.len() as u64)?;
            times.push(start.elapsed().as_nanos() as u64);
        }
        times.sort_unstable();
        Ok(Self(times))
    }

    /// The quantile `share` of the durations, in microseconds.
    pub fn at(&self, share: f64) -> f64 {
        let place = (self.0.len() as f64 * share) as usize;
        self.0.get(place.min(self.0.len() - 1)).map_or(0.0, |nanos| *nanos as f64 / 1_000.0)
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }
}

/// Writes into a file that is full of zeros, as the log's segments are, each followed by a sync.
fn time_syncs(dir: &Path) -> io::Result<Vec<(usize, Times)>> {
    let path = dir.join(format!("synod-bench-machine-{}", std::process::id()));
    let file = File::options().write(true).create_new(true).open(&path)?;
    let measured = file.write_all_at(&vec![0; FILE_BYTES], 0).and_then(|()| file.sync_all());
    let measured = measured.and_then(|()| {
        let sizes = WRITES.into_iter().map(|size| {
            let bytes = vec![7; size];
            let times = Times::of(|turn| {
                file.write_all_at(&bytes, turn * size as u64 % FILE_BYTES as u64)?;
                file.sync_data()
            });
            Ok((size, times?))
        });
        sizes.collect()
    });
    std::fs::remove_file(&path)?;
    measured
}

/// Times round trips of one byte between two threads.
fn round_trips() -> io::Result<Times> {
    let (mut here, mut there) = pair()?;
    let echo = thread::spawn(move || {
        let mut byte = [0];
        while there.read_exact(&mut byte).and_then(|()| there.write_all(&byte)).is_ok() {}
    });
    let times = Times::of(|_| {
        here.write_all(&[7])?;
        here.read_exact(&mut [0])
    });
    drop(here);
    echo.join().expect("the echo does not panic");
    times
}

/// Bytes a second over one connection.
fn stream() -> io::Result<f64> {
    let (mut here, mut there) = pair()?;
    let reader = thread::spawn(move || {
        let (mut buffer, mut total) = (vec![0; STREAM_BYTES], 0);
        while let Ok(read @ 1..) = there.read(&mut buffer) {
            total += read;
        }
        total
    });
    let (begin, bytes) = (Instant::now(), vec![7; STREAM_BYTES]);
    while begin.elapsed() < TIME {
        here.write_all(&bytes)?;
    }
    drop(here);
    let total = reader.join().expect("the reader does not panic");
    Ok(total as f64 / begin.elapsed().as_secs_f64())
}

fn pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let here = TcpStream::connect(listener.local_addr()?)?;
    let (there, _) = listener.accept()?;
    here.set_nodelay(true)?;
    there.set_nodelay(true)?;
    Ok((here, there))
}

/// Bytes a second copied between two buffers that no cache holds.
fn copy() -> f64 {
    let (from, mut to) = (vec![7u8; FILE_BYTES], vec![0u8; FILE_BYTES]);
    let (begin, mut copied) = (Instant::now(), 0);
    while begin.elapsed() < TIME {
        to.copy_from_slice(hint::black_box(&from));
        hint::black_box(&mut to);
        copied += FILE_BYTES;
    }
    copied as f64 / begin.elapsed().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_is_measured_and_nothing_is_left_behind() {
        let dir = tempfile::tempdir().unwrap();
        let syncs = time_syncs(dir.path()).unwrap();
        assert!(
            syncs.iter().all(|(_, times)| times.at(0.5) > 0.0 && times.at(0.5) <= times.at(1.0))
        );
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(round_trips().unwrap().at(0.5) > 0.0 && stream().unwrap() > 0.0 && copy() > 0.0);
    }
}
