//! The arguments of `synod torture` that services declare: their names and their own flags.

use std::collections::BTreeMap;

use clap::builder::TypedValueParser;
use clap::error::Result;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, value_parser};
use synod_kit::command::named;
use synod_kit::torture::{Flag, Kind, Subject, Together};

use crate::tools::kits;

static TOGETHER: Subject = Together::subject(|| Box::new(Together::new(all())));

pub(super) fn all() -> Vec<&'static Subject> {
    [kits::listed(|kit| kit.tortures), vec![&TOGETHER]].concat()
}

/// A parser that selects a service by name.
pub(super) fn parser() -> impl TypedValueParser<Value = &'static Subject> {
    let described = all().into_iter().map(|subject| (subject, subject.name, subject.about));
    named(&described.collect::<Vec<_>>())
}

fn flags() -> impl Iterator<Item = &'static Flag> {
    all().into_iter().flat_map(|subject| subject.flags)
}

/// The flags of services that were given, with their values.
#[derive(Clone, Debug)]
pub(super) struct ServiceFlags(Vec<(&'static Flag, u64)>);

impl ServiceFlags {
    pub(super) fn values(&self) -> BTreeMap<&'static str, u64> {
        self.0.iter().map(|(flag, value)| (flag.name, *value)).collect()
    }

    /// The default faults, if a flag changes them.
    pub(super) fn default_faults(&self) -> Option<Vec<Kind>> {
        self.0.iter().find_map(|(flag, _)| flag.default_faults).map(<[Kind]>::to_vec)
    }
}

impl FromArgMatches for ServiceFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self> {
        let given = flags().filter_map(|flag| Some((flag, *matches.get_one::<u64>(flag.name)?)));
        Ok(Self(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<()> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for ServiceFlags {
    fn augment_args(command: Command) -> Command {
        command.args(flags().map(|flag| {
            Arg::new(flag.name)
                .long(flag.name)
                .help(flag.help)
                .value_name("N")
                .action(clap::ArgAction::Set)
                .value_parser(value_parser!(u64).range(flag.range.clone()))
                .conflicts_with_all(["attach", "resume"])
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
