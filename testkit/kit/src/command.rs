//! The subcommands that services add to the test tools, and the helpers that these share.

use clap::ArgMatches;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use comfy_table::Table;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::table;
use synod_cluster::config::Member;
use synod_harness::report::Rows;
use synod_harness::sim::{Injected, Subject};
use synod_harness::workload::Server;
use synod_sim::Kind;

/// A subcommand with its own flags. [`command!`](crate::command!) builds one.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// The name on the command line.
    pub name: &'static str,
    /// The description in `--help`.
    pub about: &'static str,
    /// Adds the flags to the definition.
    pub add_flags: fn(clap::Command) -> clap::Command,
    /// Runs the command with the matches of that definition.
    pub run: fn(&ArgMatches) -> Result<Exit>,
}

/// Builds a [`Command`] from its name, its description, a type that implements `clap::Args`, and a
/// function that takes a reference to that type.
#[macro_export]
macro_rules! command {
    ($name:literal, $about:literal, $Args:ty, $run:path) => {
        $crate::command::Command {
            name: $name,
            about: $about,
            add_flags: <$Args as ::clap::Args>::augment_args,
            run: |matches| {
                let args = <$Args as ::clap::FromArgMatches>::from_arg_matches(matches);
                $run(&args.expect("clap has checked the flags"))
            },
        }
    };
}

/// A parser that selects one of these values by name.
pub fn named<T: Clone + Send + Sync + 'static>(
    all: &[(T, &'static str, &'static str)],
) -> impl TypedValueParser<Value = T> + use<T> {
    let all = all.to_vec();
    let values = all.iter().map(|(_, name, what)| PossibleValue::new(*name).help(*what));
    PossibleValuesParser::new(values.collect::<Vec<_>>()).map(move |typed| {
        let known = all.iter().find(|(_, name, _)| *name == typed);
        known.expect("clap accepts only these names").0.clone()
    })
}

/// The addresses of a node for clients of any service.
pub fn server(Member { client, http, .. }: &Member) -> Server {
    Server { client: client.clone(), http: http.clone() }
}

/// Looks up the rule that `--without` names.
/// Errors: a usage error that lists the rules.
pub fn injected(of: Subject, name: &str) -> Result<Injected> {
    Injected::named(of, name).ok_or_else(|| {
        let names: Vec<_> = Injected::all(of).map(|injected| injected.name(of)).collect();
        let names = names.join(", ");
        Failure::usage(format!("{of} has no rule {name:?}; the rules are {names}; nothing was run"))
    })
}

pub fn rows(rows: &Rows) -> Table {
    let mut table = table(rows.headings);
    table.add_rows(&rows.rows);
    table
}

/// The exit code for runs with this verdict.
pub fn exit(kind: Kind) -> Exit {
    match kind {
        Kind::Ok => Exit::Done,
        Kind::Undecided => Exit::Undecided,
        Kind::Liveness => Exit::Stalled,
        Kind::Crash => Exit::Crash,
        Kind::Nondeterministic => Exit::Parted,
        Kind::Safety => Exit::Violation,
    }
}
