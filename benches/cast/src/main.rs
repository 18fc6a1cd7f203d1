//! A lossy Ethernet switch between network namespaces. All compared programs are measured through
//! it.
//!
//! ```text
//! relay LOSS SEED FD…
//! ```
//!
//! Each FD is a TAP device, the only interface of its namespace. The last byte of its MAC address
//! is its index in this list. A unicast frame goes to its destination, and a multicast frame to all
//! other devices. Each copy is dropped independently, in both directions. Only UDP is dropped,
//! because neighbour discovery and group management are not measured.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::FromRawFd;

fn main() {
    let mut arguments = std::env::args().skip(1);
    let loss: f64 = arguments.next().and_then(|it| it.parse().ok()).expect("a share from 0 to 1");
    let seed: u64 = arguments.next().and_then(|it| it.parse().ok()).expect("a number");
    let taps = arguments.map(|fd| {
        let fd = fd.parse().expect("a number");
        // SAFETY: the parent process passes these descriptors open, and nothing else in this
        // process uses them.
        unsafe { File::from_raw_fd(fd) }
    });
    let taps: Vec<File> = taps.collect();
    std::thread::scope(|scope| {
        for from in 0..taps.len() {
            let chance = Chance {
                state: seed << 8 | from as u64,
                loss: (loss * (1u64 << 32) as f64) as u64,
            };
            let taps = &taps;
            scope.spawn(move || forward(from, taps, chance));
        }
    });
}

/// Forwards the frames of device `from` until a read fails.
fn forward(from: usize, taps: &[File], mut chance: Chance) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length) = (&taps[from]).read(&mut buffer) {
        let frame = &buffer[..length];
        if length < 34 {
            continue;
        }
        let is_udp = frame[12..14] == [8, 0] && frame[23] == 17;
        let is_for_all = frame[0] & 1 == 1;
        for (to, mut tap) in taps.iter().enumerate() {
            let is_for_it = to != from && (is_for_all || usize::from(frame[5]) == to);
            if !is_for_it || is_udp && chance.loses() {
                continue;
            }
            // A write fails if the namespace has been removed. The frame is then dropped.
            tap.write(frame).ok();
        }
    }
}

/// Decides which frames are dropped, using SplitMix64 (Steele, Lea and Flood, 2014).
struct Chance {
    state: u64,
    /// The loss probability, multiplied by 2^32.
    loss: u64,
}

impl Chance {
    fn loses(&mut self) -> bool {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ self.state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) >> 32 < self.loss
    }
}
