//! Collects the services' entries for the test tools, and adds them to the command line.

use std::marker::PhantomData;
use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::{ArgMatches, FromArgMatches, Subcommand};
use synod_check::foreign::Foreign;
use synod_cli::exit::{Exit, Result};
use synod_harness::sim::{Subject, Trial};
use synod_kit::command::Command;
use synod_kit::{Kit, Listed};

static KITS: &[&Kit] = synod_host::kits!();

/// The simulations of all services, followed by those of single protocols.
pub(super) static SUBJECTS: LazyLock<Vec<Subject>> = LazyLock::new(|| {
    let mut subjects = listed(|kit| kit.simulations).concat();
    subjects.extend(Trial::all().map(Subject::Alone));
    subjects
});

/// The models of all services.
pub(super) static MODELS: LazyLock<Vec<Foreign>> =
    LazyLock::new(|| KITS.iter().flat_map(|kit| kit.models).copied().collect());

/// One kind of entry of all services, ordered by position.
pub(super) fn listed<T: Copy + 'static>(entries: fn(&Kit) -> &'static [Listed<T>]) -> Vec<T> {
    let mut all: Vec<_> = KITS.iter().copied().flat_map(entries).collect();
    all.sort_by_key(|(position, _)| *position);
    all.into_iter().map(|(_, entry)| *entry).collect()
}

/// A tool to which services add subcommands.
pub(crate) trait Extended {
    fn commands() -> Vec<Command>;
}

/// A subcommand that a service has added to the tool `T`, with its arguments.
#[derive(Debug)]
pub(crate) struct ServiceCommand<T> {
    run: fn(&ArgMatches) -> Result<Exit>,
    matches: ArgMatches,
    tool: PhantomData<fn() -> T>,
}

impl<T> ServiceCommand<T> {
    pub(super) fn run(&self) -> Result<Exit> {
        (self.run)(&self.matches)
    }
}

impl<T: Extended> FromArgMatches for ServiceCommand<T> {
    fn from_arg_matches(matches: &ArgMatches) -> clap::error::Result<Self> {
        let unknown = || clap::Error::new(ErrorKind::InvalidSubcommand);
        let (name, matches) = matches.subcommand().ok_or_else(unknown)?;
        let command = T::commands().into_iter().find(|command| command.name == name);
        let run = command.ok_or_else(unknown)?.run;
        Ok(Self { run, matches: matches.clone(), tool: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> clap::error::Result<()> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl<T: Extended> Subcommand for ServiceCommand<T> {
    fn augment_subcommands(tool: clap::Command) -> clap::Command {
        tool.subcommands(T::commands().into_iter().map(|command| {
            // The description comes last, because the flags bring the comment of their type.
            let with_flags = (command.add_flags)(clap::Command::new(command.name));
            with_flags.about(command.about).long_about(None)
        }))
    }

    fn augment_subcommands_for_update(tool: clap::Command) -> clap::Command {
        Self::augment_subcommands(tool)
    }

    fn has_subcommand(name: &str) -> bool {
        T::commands().iter().any(|command| command.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_static_site_has_the_lab_systems_of_all_services() {
        let declared: Vec<_> = listed(|kit| kit.lab).iter().map(|spec| spec.name).collect();
        let on_site: Vec<_> = synod_lab_systems::SERVICES.iter().map(|spec| spec.name).collect();
        assert_eq!(declared, on_site, "update SERVICES in lab/systems");
    }

    #[test]
    fn no_two_subjects_share_a_name() {
        let simulated: Vec<_> = SUBJECTS.iter().map(|subject| subject.name()).collect();
        let tortured = listed(|kit| kit.tortures).iter().map(|subject| subject.name).collect();
        for names in [simulated, tortured] {
            for (index, name) in names.iter().enumerate() {
                assert!(!names[..index].contains(name), "{name} is declared twice");
            }
        }
    }
}
