//! `mount`: serves a mount in the foreground until it is unmounted or gets a signal.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, value_parser};
use synod_cli::LogFormat;
use synod_cli::exit::{Failure, Result};
use synod_error::ErrorMessage;
use synod_fs_client::{Client, Layout, Path};

use crate::args::parse_path;

#[derive(Args, Debug)]
pub(crate) struct MountArgs {
    /// The local directory to mount on
    directory: PathBuf,
    /// The directory of the file system to mount
    #[arg(long, value_name = "PATH", default_value = "/", value_parser = parse_path)]
    root: Path,
    /// Refuse all changes
    #[arg(long)]
    read_only: bool,
    /// Let other users of this machine in, as the modes allow
    #[arg(long)]
    allow_other: bool,
    /// Time for which attributes and the names of directories are cached
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = synod_io::duration::parse)]
    cache_time: Duration,
    /// Time without contact after which this mount's locks are lost: 1s to 1h
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_session_timeout)]
    session_timeout: Duration,
    /// Wait through any outage instead of failing with EIO. This also holds at the start
    #[arg(long)]
    pub(crate) hard: bool,
    /// The number of servers that keep each chunk
    #[arg(long, default_value_t = Layout::default().copies, value_parser = value_parser!(u8).range(1..=16))]
    copies: u8,
    /// The source that was given to mount(8)
    #[arg(long, hide = true, default_value = "synod")]
    source: String,
    /// The option `noexec` of mount(8)
    #[arg(long, hide = true)]
    noexec: bool,
    #[arg(skip = LogFormat::Text)]
    pub(crate) log_format: LogFormat,
}

fn parse_session_timeout(text: &str) -> std::result::Result<Duration, ErrorMessage> {
    let timeout = synod_io::duration::parse(text)?;
    let is_valid = (Duration::from_secs(1)..=Duration::from_hours(1)).contains(&timeout);
    if is_valid { Ok(timeout) } else { Err("it must be between 1s and 1h".into()) }
}

#[cfg(all(target_os = "linux", feature = "mount"))]
pub(crate) async fn mount(client: &Client, args: MountArgs, json: bool) -> Result<()> {
    use serde_json::json;
    use synod_cli::exit::Exit;
    use synod_cli::interrupt::Stop;
    use synod_cli::outln;
    use synod_cli::output::{print_json, start_logging};
    use synod_fs_mount::{MountError, Mounted, Options};

    use crate::About;

    let (mut options, directory) = (Options::default(), args.directory.display());
    (options.root, options.layout.copies) = (args.root.clone(), args.copies);
    (options.is_read_only, options.allows_others) = (args.read_only, args.allow_other);
    (options.cache_time, options.session_timeout) = (args.cache_time, args.session_timeout);
    options.is_hard = args.hard;
    options.source = args.source;
    options.forbids_programs = args.noexec;
    // A second mount would hide the first, whose programs go on writing to it.
    if crate::fstab::mounted_source(&args.directory).is_some() {
        return Err(crate::failure(Exit::NotDone, directory, "it is mounted already"));
    }

    let mut stop = Stop::listen()?;
    let mounted = tokio::select! {
        mounted = Mounted::new(client, &args.directory, options) => mounted,
        () = stop.requested() => return Err(Failure::new(Exit::NotDone, "stopped; nothing was mounted")),
    };
    let mut mounted = match mounted {
        Ok(mounted) => mounted,
        Err(MountError::Cluster(error)) => return Err(error).about(&args.root),
        Err(error) => {
            let hint = "a mount needs an existing directory that is not a dead mount, /dev/fuse, \
                        and root or fusermount3";
            return Err(crate::failure(Exit::NotDone, directory, format!("{error}; {hint}")));
        }
    };
    if !mounted.has_connected() {
        synod_cli::note!("The cluster does not answer. Calls in {directory} wait until it does.");
    }
    match json {
        true => print_json(&json!({ "path": args.root, "mounted": directory.to_string() })),
        false => outln!("mounted {} on {directory}; Ctrl-C unmounts it", args.root),
    }
    start_logging(args.log_format, "warn,fuser=error")?;
    synod_cluster::notify::ready();
    tokio::select! {
        () = mounted.unmounted() => {}
        () = stop.requested() => {}
    }
    mounted.unmount().await.about(directory)
}

#[cfg(not(all(target_os = "linux", feature = "mount")))]
pub(crate) async fn mount(_: &Client, args: MountArgs, _: bool) -> Result<()> {
    let need = match cfg!(target_os = "linux") {
        true => {
            "a fuller build than that of `cargo up`; `cargo build --release -p synod` makes one"
        }
        false => "Linux",
    };
    Err(Failure::usage(format!("{}: mounting needs {need}", args.directory.display())))
}
