//! The table of all systems in the lab.
//!
//! The examples run them without `synod`: `shell` reads commands from standard input, `speed`
//! measures stepping, and `wasm` is the module of the static site.

use synod_lab::Spec;

/// All systems, in the order of the menu.
#[must_use]
pub fn all() -> Vec<Spec> {
    let parts: &[&[Spec]] = &[
        synod_lab_logs::SYSTEMS,
        synod_lab_classic::SYSTEMS,
        &[
            synod_store_sim::LAB,
            synod_fs_sim::LAB,
            synod_mapreduce_sim::LAB,
            synod_tasks_sim::LAB,
            synod_vm_sim::LAB,
        ],
    ];
    parts.concat()
}
