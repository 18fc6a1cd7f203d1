//! The table of all systems in the lab.
//!
//! The examples run them without `synod`: `shell` reads commands from standard input, `speed`
//! measures stepping, and `wasm` is the module of the static site.

mod kv;

use serde_json::{Value, json};
use synod_catalogue::System;
use synod_error::message;
use synod_lab::{Catalogue, Spec};

/// The catalogue of the classic systems, as the lab uses it.
pub static CATALOGUE: Catalogue = Catalogue {
    resolve: |typed, names| {
        let name = synod_catalogue::resolve(typed, names, System::lab_system);
        name.map_err(|error| message!("{error}"))
    },
    describe: |name| {
        let has_it = |row: &&System| row.lab.iter().any(|(system, _)| *system == name);
        let row = synod_catalogue::SYSTEMS.iter().find(has_it);
        let command = |row: &System| format!("synod demo {}", row.name);
        row.map_or(Value::Null, |row| json!({ "title": row.title, "command": command(row) }))
    },
};

/// The systems of services. The static site cannot take them from the services' kits, which use sockets
/// and processes. A test of `synod` compares both lists.
pub static SERVICES: &[&Spec] = &[
    &synod_store_sim::LAB,
    &synod_fs_sim::LAB,
    &synod_mapreduce_sim::LAB,
    &synod_tasks_sim::LAB,
    &synod_vm_sim::LAB,
    &synod_zookeeper_sim::LAB,
];

/// All systems, in the order of the menu.
pub fn all() -> Vec<Spec> {
    with_services(SERVICES)
}

/// The systems of all protocols and the key-value service, followed by `services`.
pub fn with_services(services: &[&Spec]) -> Vec<Spec> {
    let protocols = synod_lab_protocols::SYSTEMS.iter().chain([&kv::SPEC]);
    protocols.chain(services.iter().copied()).copied().collect()
}
