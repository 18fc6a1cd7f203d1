//! Opens the run of a seed in the lab, as a recording.

use clap::ValueEnum;
use synod_lab::{Cluster, Setting, Setup, Spec};

use super::{Runs, Subject};

/// Limit on the events of a run that is recorded.
const MAX_EVENTS: u64 = 1_000_000;

const SETTINGS: &[Setting] = &[
    Setting::number("seed", "Seed", 0, u64::MAX, 0),
    Setting::word("mix"),
    Setting::choice("transport", "Transport", &["sessions", "datagrams"]),
    Setting::number("events", "Events", 1, MAX_EVENTS, 20_000),
    Setting::word("bug"),
];

/// The lab's entries for the runs of all subjects. [`Runs::link`] opens one.
#[must_use]
pub fn lab_specs() -> Vec<Spec> {
    let spec = |subject: &Subject| Spec {
        origin: Some("swarm"),
        picture: if matches!(subject, Subject::Store(_)) { "log" } else { "nodes" },
        settings: SETTINGS,
        ..Spec::opened_by(subject.name(), open)
    };
    Subject::value_variants().iter().map(spec).collect()
}

fn open(setup: &Setup) -> Result<Box<dyn Cluster>, String> {
    let [mix, transport, bug] = ["mix", "transport", "bug"].map(|name| setup.choice(name));
    let (name, seed, events) = (setup.spec().name, setup.seed(), setup.number("events"));
    let words = format!("{name} {seed} {mix} {transport} {events} {bug}");
    let unknown = || format!("{name} has no mix {mix:?}, or no rule {bug:?}");
    let (runs, seed) = Runs::from_words(&words).ok_or_else(unknown)?;
    synod_lab::record(synod_lab::log::overview(name), || runs.run(seed))
}
