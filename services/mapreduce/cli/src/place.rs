//! The flag `--run-on`, which selects the machines that run a job.

use clap::Args;

/// The flags that all job commands share.
#[derive(Args, Clone, Debug)]
pub(crate) struct PlaceArgs {
    /// Where the job runs: on this machine, on a cluster of synod, or on Spark
    #[arg(long, global = true, env = "SYNOD_RUN_ON", value_parser = parse)]
    #[arg(value_name = "local|cluster|spark://HOST:PORT", default_value = "local")]
    pub(crate) run_on: RunOn,
}

/// The machines that run a job.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RunOn {
    Local,
    Cluster,
    /// The URL of Spark's master, including `spark://`.
    Spark(String),
}

fn parse(text: &str) -> Result<RunOn, String> {
    let is_address = |address: &str| synod_cli::target::address(address).is_ok();
    match (text, text.strip_prefix("spark://")) {
        ("local", _) => Ok(RunOn::Local),
        ("cluster", _) => Ok(RunOn::Cluster),
        (_, Some(masters)) if masters.split(',').all(is_address) => Ok(RunOn::Spark(text.into())),
        _ => Err("expected local, cluster or spark://HOST:PORT".into()),
    }
}
