//! Options shared by single and repeated simulated runs.

use clap::Args;
use synod_cli::exit::{Failure, Result};
use synod_harness::sim::{Runs, Subject};
use synod_kit::command::injected;
use synod_sim::{Mix, Transport};

#[derive(Args, Debug)]
pub(super) struct RunArgs {
    /// The fault mix: calm, default, lossy, crashy, slow-disks, drifting, stepping, lying-disk,
    /// bad-clocks; for the key-value store, leases; for the tunable store, gossip and multicast,
    /// congested and slow-member [default: those that the protocol survives, in turn]
    #[arg(long)]
    mix: Option<String>,
    /// The transport: sessions or datagrams [default: in turn]
    #[arg(long, value_parser = transport)]
    transport: Option<Transport>,
    /// The length of each run, in events
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(1..))]
    events: u64,
    /// Disable this safety rule to inject a bug; `--without help` lists the rules
    #[arg(long, value_name = "RULE", default_value = "nothing", hide_default_value = true)]
    without: String,
}

impl RunArgs {
    /// Describes the runs of `subject` with these options.
    pub(super) fn of(&self, subject: Subject) -> Result<Runs> {
        Ok(Runs {
            of: subject,
            mix: self.mix.as_deref().map(|name| mix(subject, name)).transpose()?,
            transport: self.transport,
            max_events: self.events,
            injected: injected(subject, &self.without)?,
        })
    }
}

fn mix(of: Subject, name: &str) -> Result<Mix> {
    of.mix(name).ok_or_else(|| {
        let mut names: Vec<_> = Mix::NAMED.iter().chain(of.mixes()).map(|mix| mix.name).collect();
        names.sort_unstable();
        names.dedup();
        let names = names.join(", ");
        Failure::usage(format!("there is no mix {name:?}; {of} has {names}; nothing was run"))
    })
}

fn transport(name: &str) -> std::result::Result<Transport, &'static str> {
    match name {
        "sessions" => Ok(Transport::Sessions),
        "datagrams" => Ok(Transport::Datagrams),
        _ => Err("the transport must be sessions or datagrams"),
    }
}
