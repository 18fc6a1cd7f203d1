//! Faults of chunk servers, in every mix that has crashes.
//!
//! Any server may lose power, and so may all at once. In most runs one server has a bad disk: bits
//! flip, and it returns with an empty or an old directory. In the others, bits flip on several disks,
//! but in a different part of the chunks on each. Either way, an intact copy of every byte is left.

use std::cell::RefMut;
use std::rc::Rc;

use synod_engine::NodeId;

use crate::disk::{CHUNK_BYTES, Disk, SIZES};
use crate::server::ChunkServer;
use crate::world::World;

const BAD_DISK: NodeId = NodeId(1);
const FAULT_INTERVAL_MS: u64 = 1_000;
/// The share of disk writes during which the power fails.
const POWER_CUT_PPM: u32 = 5_000;

impl World {
    pub(crate) fn disk(&self, id: NodeId) -> RefMut<'_, Disk> {
        RefMut::map(self.disks.borrow_mut(), |disks| disks.entry(id).or_default())
    }

    pub(crate) fn has_crashes(&self) -> bool {
        self.mix.crash.runs_ppm > 0
    }

    pub(crate) fn start_faults(self: &Rc<Self>) {
        if self.has_crashes() {
            self.tasks.spawn(None, self.clone().inject_faults());
        }
    }

    async fn inject_faults(self: Rc<Self>) {
        let (is_scattered, mut backup) = (self.below(4) == 3, Disk::default());
        while !self.is_calm.get() {
            match self.below(20) {
                0..6 => backup = self.disk(BAD_DISK).copy(),
                6..10 => self.crash(self.any_server()),
                10 => self.servers().into_iter().for_each(|id| self.crash(id)),
                _ if is_scattered => self.flip_scattered_bits(),
                11..14 => {
                    self.log(format_args!("s{} gets an old directory", BAD_DISK.0));
                    *self.disk(BAD_DISK) = std::mem::take(&mut backup);
                    self.crash(BAD_DISK);
                }
                _ => {
                    self.log(format_args!("s{} has flipped bits", BAD_DISK.0));
                    self.disk(BAD_DISK).flip_bits(None, &mut self.rng.borrow_mut());
                }
            }
            self.sleep_ms(FAULT_INTERVAL_MS).await;
        }
    }

    fn flip_scattered_bits(&self) {
        let starts = (0..CHUNK_BYTES).step_by(SIZES.block_bytes as usize);
        for (id, start) in self.servers().into_iter().zip(starts) {
            let range = start..CHUNK_BYTES.min(start + SIZES.block_bytes);
            self.log(format_args!("s{} has flipped bits in {range:?}", id.0));
            self.disk(id).flip_bits(Some(&range), &mut self.rng.borrow_mut());
        }
    }

    /// Draws whether the power fails during the disk write that begins now. If so, the server
    /// crashes as soon as the running task waits.
    pub(crate) fn may_cut_power(self: &Rc<Self>, id: NodeId) -> bool {
        let is_cut = self.has_crashes() && self.injects(POWER_CUT_PPM);
        self.cover(is_cut, "power lost during a write");
        if is_cut {
            self.disk(id).loses_power = true;
            let world = self.clone();
            self.tasks.spawn(None, async move { world.crash(id) });
        }
        is_cut
    }

    /// Ends a server's tasks, and loses its memory and its unsynced writes.
    pub(crate) fn stop_server(&self, id: NodeId) {
        self.tasks.kill(id);
        self.running.borrow_mut().remove(&id);
        self.disk(id).crash(&mut self.rng.borrow_mut());
    }

    /// Crashes a server, and starts it again after a random time.
    pub(crate) fn crash(self: &Rc<Self>, id: NodeId) {
        self.log(format_args!("s{} crashes", id.0));
        self.narrate(format_args!("Server {} crashed", id.0));
        self.stop_server(id);
        let (world, down_ms) = (self.clone(), [1, 300, 4_000][self.below(3) as usize]);
        self.tasks.spawn(None, async move {
            world.sleep_ms(down_ms).await;
            ChunkServer::start(&world, id);
        });
    }
}
