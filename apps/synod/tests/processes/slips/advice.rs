//! Finds the commands that `doctor` and the nodes advise during a slip, and runs them.

use std::collections::BTreeSet;
use std::fs;

use super::case::{Case, Slip, shell};
use super::trial::{DOCTOR, Trial};
use crate::operations::site::{ensure, eventually};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    /// The command shows more, and changes nothing.
    Inspection,
    /// The command undoes a slip with permissions.
    Permissions,
    /// The command gives up what is lost for good.
    Loss,
    /// The command is for another situation, or an alternative to bringing a node back.
    Inapplicable,
}

/// The start of each command that may be advised, the condition that must precede it, and its
/// purpose. Any other advice fails the case, so that new advice gets tested.
const KNOWN: &[(&str, &str, Purpose)] = &[
    ("synod status", "", Purpose::Inspection),
    ("synod doctor", "", Purpose::Inspection),
    ("synod fs health", "", Purpose::Inspection),
    ("synod store status", "", Purpose::Inspection),
    ("synod cache status", "", Purpose::Inspection),
    ("synod fs check", "", Purpose::Inspection),
    ("synod fs df", "", Purpose::Inspection),
    ("chown ", "", Purpose::Permissions),
    ("chmod ", "", Purpose::Permissions),
    // The steps of `replace` below.
    ("synod repair --force /", "to add the node", Purpose::Inapplicable),
    ("synod members add", "to add the node", Purpose::Inapplicable),
    ("synod node ", "only for a new cluster", Purpose::Inapplicable),
    ("synod repair /", "lost for good", Purpose::Loss),
    ("cp ", "lost for good", Purpose::Loss),
    ("synod members replace", "", Purpose::Loss),
    ("synod recover", "lost for good", Purpose::Loss),
    ("synod recover ", "If damaged", Purpose::Inapplicable),
    ("synod restore", "lost for good", Purpose::Inapplicable),
    ("synod members remove", "if those are lost", Purpose::Inapplicable),
    ("synod members remove", ", or remove ", Purpose::Inapplicable),
    ("synod members remove", "bring the nodes back", Purpose::Inapplicable),
    ("synod fs rm", "if the disks are gone", Purpose::Inapplicable),
    ("synod fs trash", "if the disks are gone", Purpose::Inapplicable),
    ("synod fs disks resume", "end a drain", Purpose::Inapplicable),
    ("synod up", "is the cluster running?", Purpose::Inapplicable),
    ("synod recover ", "if they are damaged too", Purpose::Inapplicable),
    ("mkdir ", "if that is impossible", Purpose::Inapplicable),
    ("mkdir ", "lost for good", Purpose::Inapplicable),
    ("ulimit -n", "limit on open files", Purpose::Inapplicable),
    ("synod up", "in a local cluster", Purpose::Inapplicable),
    // On a busy machine, a probe may give up before the node has looked at its caller.
    ("synod init", "has closed its socket", Purpose::Inapplicable),
    // A permission, which `doctor` names if a busy node has not answered in time.
    ("admin cluster", "ask again", Purpose::Inapplicable),
];

/// The advised commands.
pub(super) struct Advice(BTreeSet<(Purpose, String)>);

impl Advice {
    pub(super) fn collect(trial: &Trial) -> Self {
        let doctor = trial.synod(DOCTOR);
        let mut text = doctor.out + &doctor.err;
        println!("{text}");
        text.extend((1..=3).map(|node| trial.log(node)));

        let folder = format!("{}/", std::env::temp_dir().display());
        let mut commands = BTreeSet::new();
        for line in text.lines() {
            // Other quotations are single names, or settings.
            let quotations = line.split('`').skip(1).step_by(2);
            for command in quotations.filter(|text| text.contains(' ') && !text.contains(" = ")) {
                let (before, _) = line.split_once(&format!("`{command}`")).unwrap();
                // A node names its own program by the path, since that is not in `PATH`.
                let command = command.strip_prefix(&folder).unwrap_or(command);
                let known = KNOWN.iter().find(|(start, condition, _)| {
                    command.starts_with(start) && before.contains(condition)
                });
                let (.., purpose) = known.unwrap_or_else(|| panic!("`{command}` is new: {line}"));
                commands.insert((*purpose, command.to_owned()));
            }
        }
        Self(commands)
    }

    fn commands(&self, wanted: Purpose) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(purpose, _)| *purpose == wanted).map(|(_, command)| &**command)
    }

    fn for_loss(&self, start: &str) -> Option<&str> {
        self.commands(Purpose::Loss).find(|command| command.starts_with(start))
    }

    /// The command that replaces one lost entry.
    fn for_entry(&self) -> Option<&str> {
        self.for_loss("synod repair").or(self.for_loss("cp"))
    }

    pub(super) fn try_inspections(&self, trial: &Trial) {
        for command in self.commands(Purpose::Inspection) {
            let ran = trial.synod(command.strip_prefix("synod ").unwrap());
            assert!(!ran.out.is_empty(), "the advised `{command}` shows nothing: {ran:?}");
            println!("note: ran `{command}`");
        }
    }

    /// Returns whether there was such advice. It then takes the place of the undo, and must suffice.
    pub(super) fn correct_permissions(&self) -> bool {
        for command in self.commands(Purpose::Permissions) {
            shell(command, &[]);
            println!("note: ran `{command}`");
        }
        self.commands(Purpose::Permissions).next().is_some()
    }

    /// Whether the advice must keep all data if the entry never comes back.
    pub(super) fn covers_loss(&self, case: &Case) -> bool {
        match case.leaves_no_trace() {
            // Once the intact nodes have started, `EmptyAlone` is the same as `Empty`.
            true => case.count < 3 && case.slip != Slip::EmptyAlone,
            false => case.count == 1 && self.for_entry().is_some(),
        }
    }

    /// Follows the advice for an entry that is lost for good.
    pub(super) async fn accept_loss(&self, trial: &mut Trial, case: &Case) {
        // For a whole directory, `doctor` refers to the procedures of the manual.
        if case.leaves_no_trace() {
            return if case.count == 1 { replace(trial).await } else { recover(trial).await };
        }

        let command = self.for_entry().expect("the advice is the same on both copies");
        match command.strip_prefix("synod ") {
            Some(words) => _ = trial.insist(words).await,
            None => shell(command, &[]),
        }
        println!("note: ran `{command}`");
    }
}

/// Admits node 1 with its empty directory.
async fn replace(trial: &mut Trial) {
    trial.kill([1]);
    start_joining(trial, 1).await;
    let words = format!("members replace 1 {}", trial.cluster.clients[0]);
    eventually(async || {
        let ran = trial.synod(&words);
        if ran.err.contains("`synod repair --force`") {
            println!("note: ran `synod repair --force`");
            trial.kill([1]);
            trial.insist("repair --force node1").await;
            trial.start([1]).await;
        }
        ensure(ran.code == Some(0), || format!("{words}: {ran:?}"))
    })
    .await;
}

/// Makes node 3 a new cluster, and adds the empty nodes by the steps that `recover` prints.
async fn recover(trial: &mut Trial) {
    trial.kill(1..=3);
    let steps = trial.insist("recover node3 --accept-data-loss").await;
    let (_, rest) = steps.split_once("cluster = \"").unwrap();
    let script = format!(r#"sed -i s/{:016x}/{rest:.16}/ "$1"/*.toml"#, trial.cluster.id);
    shell(&script, &[&trial.home()]);

    trial.start([3]).await;
    for node in [1, 2] {
        fs::remove_dir_all(trial.cluster.path(&format!("node{node}"))).unwrap();
        start_joining(trial, node).await;
        trial.insist(&format!("members add {}", trial.cluster.clients[node - 1])).await;
    }
}

async fn start_joining(trial: &mut Trial, node: usize) {
    let file = trial.cluster.config(node);
    fs::write(&file, format!("join = true\n{}", fs::read_to_string(&file).unwrap())).unwrap();
    trial.start([node]).await;
}
