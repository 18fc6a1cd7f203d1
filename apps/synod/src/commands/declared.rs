//! Connects the commands that services declare to the parser.

use clap::error::ErrorKind;
use clap::{ArgMatches, Command, Error, FromArgMatches, Subcommand};
use synod_cli::LogFormat;
use synod_cli::exit::{self, Exit};
use synod_service::commands::Run;

use super::DECLARED;

/// A parsed command of any service.
#[derive(Debug)]
pub(crate) struct ServiceCommand {
    parsed: Box<dyn Run>,
    may_be_init: bool,
}

impl ServiceCommand {
    pub(super) fn run(self, log_format: LogFormat) -> exit::Result<Exit> {
        if self.may_be_init {
            synod_node::supervise_as_init()?;
        }
        self.parsed.run(log_format)
    }
}

impl FromArgMatches for ServiceCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let name = matches.subcommand_name().unwrap_or_default();
        let service = DECLARED.iter().find(|service| (service.has)(name));
        let service = service.ok_or_else(|| Error::new(ErrorKind::InvalidSubcommand))?;
        let parsed = (service.parse)(&mut matches.clone())?;
        Ok(Self { parsed, may_be_init: service.may_be_init })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

impl Subcommand for ServiceCommand {
    fn augment_subcommands(cli: Command) -> Command {
        DECLARED.iter().fold(cli, |cli, service| (service.define)(cli))
    }

    fn augment_subcommands_for_update(cli: Command) -> Command {
        Self::augment_subcommands(cli)
    }

    fn has_subcommand(name: &str) -> bool {
        DECLARED.iter().any(|service| (service.has)(name))
    }
}
