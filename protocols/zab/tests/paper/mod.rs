//! The requirements of the paper (Junqueira, Reed, Serafini, "Zab: High-performance broadcast for
//! primary-backup systems", DSN 2011, section IV: steps l.1.1 to l.3.4 of a leader, f.1.1 to f.3.4
//! of a follower), and of the published specification where the paper leaves something open. One
//! test per requirement, by phase.
//!
//! The harness: one node by hand in [`driver`](crate::driver) (with [`words`](crate::words)),
//! several in [`cluster`](crate::cluster).

mod broadcast;
mod chaos;
mod discovery;
mod late;
mod properties;
mod records;
mod requests;
mod rules;
mod survivors;
mod synchronisation;
