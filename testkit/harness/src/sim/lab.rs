//! Opens the run of a seed in the lab, as a recording.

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

type Opened = Result<Box<dyn Cluster>, String>;

/// The lab's entry for the runs of `subject`, to which [`Runs::link`] leads. `open` must call
/// [`open_in_lab`].
pub fn lab_spec(subject: Subject, open: fn(&Setup) -> Opened) -> Spec {
    Spec {
        origin: Some("swarm"),
        picture: if matches!(subject, Subject::Log(..)) { "log" } else { "nodes" },
        settings: SETTINGS,
        ..Spec::opened_by(subject.name(), open)
    }
}

/// Records the run of one of `subjects` that `setup` describes.
/// Fails if the mix or the rule is unknown.
pub fn open_in_lab(setup: &Setup, subjects: &[Subject]) -> Opened {
    let [mix, transport, bug] = ["mix", "transport", "bug"].map(|name| setup.choice(name));
    let (name, seed, events) = (setup.spec().name, setup.seed(), setup.number("events"));
    let words = format!("{name} {seed} {mix} {transport} {events} {bug}");
    let unknown = || format!("{name} has no mix {mix:?}, or no rule {bug:?}");
    let (runs, seed) = Runs::from_words(&words, subjects).ok_or_else(unknown)?;
    synod_lab::record(synod_lab::log::overview(name), runs.plan(seed), |plan| runs.report(plan))
}
