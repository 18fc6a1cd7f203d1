//! Compares the repair of a lost disk in clusters of 10 and 1,000 disks, with 1,000 chunks per disk.
//! Fails unless the large cluster is 20 times as fast.
//!
//! `cargo run --release -p synod-fs-sim --features measure --example repair_scale`

use std::process::ExitCode;

use synod_fs_sim::repair_lost_disk;

fn main() -> ExitCode {
    let [small, large] = [10, 1_000].map(|disks| {
        let repair = repair_lost_disk(disks, disks * 1_000);
        println!("{disks} disks: {} chunks repaired in {:?}", repair.chunks, repair.time);
        repair.chunks as f64 / repair.time.as_secs_f64()
    });
    println!("the large cluster is {:.1} times as fast", large / small);
    if large >= 20.0 * small { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
