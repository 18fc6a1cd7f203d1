//! The arguments of `synod fs`.

use std::path::PathBuf;

use clap::{ArgAction, Args, Subcommand, value_parser};
use synod_cli::absent::AbsentArgs;
use synod_error::{ErrorMessage, message};
use synod_fs_client::{Layout, Path, Refusal};

use crate::destination::Destination;

const EXAMPLES: &str = "\
Examples:
  synod up fs --detach
  synod fs put -r photos /photos
  synod fs snapshot /photos /photos-monday
  tail -f app.log | synod fs append /logs/app
  synod fs ls -lh '/photos/*.jpg'

get, cat, ls, stat, du, cp, mv and rm expand the patterns *, ? and [...] as a shell does. Quote
them, so that your shell does not. A name that exists is never taken as a pattern.";

/// The arguments of `synod fs`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct FsArgs {
    /// A cluster.toml, or any addresses of nodes: `host:port,host:port` [default: the running `synod up`]
    #[arg(long, value_name = "FILE|ADDRESSES", env = "SYNOD_CLUSTER", global = true)]
    pub(crate) cluster: Option<String>,
    /// Timeout of each request or piece of a file, in milliseconds [default: 30000]
    #[arg(long, global = true, value_parser = value_parser!(u32).range(1..))]
    pub(crate) timeout_ms: Option<u32>,
    /// Print JSON, for programs
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Upload files or folders; each file appears when complete, and a repeated `put -r` skips
    /// unchanged ones
    #[command(visible_alias = "set")]
    Put {
        /// The files or folders to copy; - is standard input
        #[arg(required = true)]
        local: Vec<PathBuf>,
        /// The destination path, or a directory to copy into
        path: Destination,
        #[command(flatten)]
        flags: CopyArgs,
        #[command(flatten)]
        layout: LayoutArgs,
    },
    /// Download a file or directory
    Get {
        /// The file or directory to copy, or a pattern
        #[arg(value_parser = parse_path)]
        path: Path,
        /// A local name or folder; - is standard output
        #[arg(default_value = ".")]
        local: PathBuf,
        #[command(flatten)]
        flags: CopyArgs,
        /// Do not wait for the disk. Small files are copied faster, but a power cut can empty them later
        #[arg(long)]
        no_sync: bool,
    },
    /// Print files
    Cat {
        #[command(flatten)]
        source: ReadArgs,
        /// Begin at this byte
        #[arg(long, value_name = "BYTES", default_value_t = 0)]
        offset: u64,
        /// Maximum number of bytes to print
        #[arg(long, value_name = "BYTES")]
        length: Option<u64>,
        /// Print the records that `append` has written, one per line
        #[arg(long, conflicts_with_all = ["offset", "length"])]
        records: bool,
    },
    /// Write standard input into a file at an offset
    Write {
        /// The file; it is created if it is missing
        #[arg(value_parser = parse_path)]
        path: Path,
        /// The offset of the first byte. A gap before it reads as zeros
        #[arg(long, value_name = "BYTES")]
        offset: u64,
    },
    /// Cut or pad a file to a size, without using the trash
    Truncate {
        /// The file, which must exist
        #[arg(value_parser = parse_path)]
        path: Path,
        /// The new size in bytes
        #[arg(long, value_name = "BYTES")]
        size: u64,
    },
    /// Append records, each whole and once, while others append too
    Append {
        /// The file; it is created if it is missing
        #[arg(value_parser = parse_path)]
        path: Path,
        /// The records; without any, the lines of standard input
        records: Vec<String>,
    },
    /// List a directory: copies, bytes, time of the last change, path
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show a file or directory, and where its chunks are
    Stat(ReadArgs),
    /// Count the files and bytes of a tree, and of what was deleted from it
    Du(UsageArgs),
    /// Show each chunk server's capacity, and its used and free space
    Df(SizeArgs),
    /// List, drain or remove the disks of storage nodes
    Disks(crate::disks::DisksArgs),
    /// Name the files that are lost or lack copies; exit code 1 if there is one
    Check {
        /// The file or directory to check
        #[arg(default_value = "/", value_parser = parse_path)]
        path: Path,
        /// Also read every copy, to find unnoticed damage
        #[arg(long)]
        verify: bool,
    },
    /// Create directories and their parents, unless they exist
    Mkdir {
        /// The directories
        #[arg(required = true, value_parser = parse_path)]
        paths: Vec<Path>,
        /// Create missing parents (the default)
        #[arg(long, short)]
        parents: bool,
    },
    /// Copy files or trees with their owners and times; chunks are shared until written
    Cp(CpArgs),
    /// Move or rename, each source atomically
    Mv {
        /// Files or directories
        #[arg(required = true, value_parser = parse_path)]
        from: Vec<Path>,
        /// The new path, or a directory for it
        to: Destination,
        /// Replace an existing file, which goes to the trash
        #[arg(long, short)]
        force: bool,
    },
    /// Copy a file or tree at one instant, without copying its bytes
    Snapshot {
        /// A file or directory
        #[arg(value_parser = parse_path)]
        from: Path,
        /// The path of the copy
        #[arg(value_parser = parse_path)]
        to: Path,
    },
    /// Change how many copies a file has
    Copies {
        /// The file
        #[arg(value_parser = parse_path)]
        path: Path,
        /// The number of copies
        #[arg(value_parser = value_parser!(u8).range(1..=16))]
        copies: u8,
    },
    /// Show or limit the bytes and the files below a directory
    Quota(crate::quota::QuotaArgs),
    /// Move files or directories to the trash; exit code 1 if one does not exist
    #[command(visible_aliases = ["delete", "del"])]
    Rm {
        /// The files or directories to delete
        #[arg(required = true, value_parser = parse_path)]
        paths: Vec<Path>,
        /// Delete a directory's contents too
        #[arg(long, short, short_alias = 'R')]
        recursive: bool,
        /// The same as --if-exists
        #[arg(long, short, conflicts_with = "must_exist")]
        force: bool,
        #[command(flatten)]
        absent: AbsentArgs,
    },
    /// Restore a file or directory from the trash
    Undelete(UndeleteArgs),
    /// List the deletions that can be restored, or free their space
    Trash {
        /// Select only deletions at or below this path
        #[arg(default_value = "/", value_parser = parse_path)]
        path: Path,
        /// Remove the selected deletions permanently
        #[arg(long)]
        empty: bool,
    },
    /// Show the chunk servers and the files that lack copies; exit code 1 if a chunk lacks copies
    #[command(visible_alias = "status")]
    Health,
    /// Delete the chunks that are kept because the master has no record of them, as after `recover`
    Release {
        /// Delete them, although a newer data directory may know their files
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Mount the file system on a local directory, until Ctrl-C or `umount`
    Mount(crate::mount::MountArgs),
    /// Run a storage node, which adds this machine's disks to the file system
    Serve(Box<crate::serve::ServeArgs>),
}

/// Parses a path, also as `synod job` writes it: `synod:///PATH`.
pub(crate) fn parse_path(text: &str) -> Result<Path, ErrorMessage> {
    let text = text.strip_prefix("synod://").unwrap_or(text);
    text.parse().map_err(|refusal: Refusal| {
        let meant = match text.split_once("://") {
            Some(("s3", object)) => format!("/buckets/{object}"),
            Some((_, rest)) => format!("/{}", rest.split_once('/').map_or("", |(_, path)| path)),
            None => format!("/{}", text.trim_start_matches("./")),
        };
        // The rules for names are long, so they are shown only if no simple change helps.
        match meant.parse::<Path>() {
            Ok(_) => message!("paths in the cluster start with /; did you mean {meant}?"),
            Err(_) if text == "." => "paths in the cluster start with /".into(),
            Err(_) => ErrorMessage::new(refusal),
        }
    })
}

impl Command {
    pub(crate) fn is_stale(&self) -> bool {
        matches!(self, Self::Cat { source, .. } | Self::Ls(ListArgs { source, .. }) | Self::Stat(source) | Self::Du(UsageArgs { source, .. }) if source.stale)
    }
}

#[derive(Args, Debug)]
pub(crate) struct ReadArgs {
    /// Paths or patterns
    #[arg(default_value = "/", value_parser = parse_path)]
    pub(crate) paths: Vec<Path>,
    /// Accept one node's answer, even without a majority, and print its maximum age
    #[arg(long)]
    stale: bool,
}

// `-h` has the shell's meaning in these commands, so only `--help` prints their help.
#[derive(Args, Debug)]
#[command(disable_help_flag = true)]
pub(crate) struct SizeArgs {
    /// Print sizes with units
    #[arg(long, short = 'h', conflicts_with = "json")]
    pub(crate) human_readable: bool,
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
}

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) source: ReadArgs,
    /// Also list all subdirectories
    #[arg(long, short = 'R', visible_short_alias = 'r')]
    pub(crate) recursive: bool,
    /// Also print permissions, owner and group
    #[arg(long, short)]
    pub(crate) long: bool,
    /// Also list .snapshot, the only name that is hidden
    #[arg(long, short)]
    pub(crate) all: bool,
    /// List a directory itself instead of its entries
    #[arg(long, short, conflicts_with = "recursive")]
    pub(crate) directory: bool,
    /// Print only the paths
    #[arg(short = '1', conflicts_with_all = ["long", "human_readable", "json"])]
    pub(crate) paths_only: bool,
    #[command(flatten)]
    pub(crate) sizes: SizeArgs,
}

#[derive(Args, Debug)]
pub(crate) struct UsageArgs {
    #[command(flatten)]
    pub(crate) source: ReadArgs,
    /// Also print the sums of subdirectories, down to this depth
    #[arg(long, short = 'd', default_value_t = 0, value_name = "N")]
    pub(crate) max_depth: usize,
    /// Print one sum per path (the default)
    #[arg(long, short, conflicts_with = "max_depth")]
    summarize: bool,
    /// Print sizes in bytes; the default is -h
    #[arg(long, short, conflicts_with = "human_readable")]
    pub(crate) bytes: bool,
    #[command(flatten)]
    sizes: SizeArgs,
}

#[derive(Args, Debug)]
pub(crate) struct CpArgs {
    /// Files or directories
    #[arg(required = true, value_parser = parse_path)]
    pub(crate) from: Vec<Path>,
    /// The copy's path, or a directory for it
    pub(crate) to: Destination,
    /// Copy a directory, also into an existing copy
    #[arg(long, short, short_alias = 'R')]
    pub(crate) recursive: bool,
    /// Keep existing files
    #[arg(long, short)]
    pub(crate) no_clobber: bool,
    /// Move existing files to the trash (the default)
    #[arg(long, short, conflicts_with = "no_clobber")]
    force: bool,
}

#[derive(Args, Debug)]
pub(crate) struct UndeleteArgs {
    /// The path that was deleted or replaced
    #[arg(value_parser = parse_path)]
    pub(crate) path: Path,
    /// A number that `fs trash` shows [default: the latest]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) deletion: Option<u64>,
    /// Restore to this path, or into this directory
    #[arg(long, value_name = "PATH")]
    pub(crate) to: Option<Destination>,
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct CopyArgs {
    /// Copy a folder, with times and symbolic links
    #[arg(long, short, short_alias = 'R')]
    pub(crate) recursive: bool,
    /// Replace existing files
    #[arg(long, short)]
    pub(crate) force: bool,
}

#[derive(Args, Debug)]
pub(crate) struct LayoutArgs {
    /// The number of servers that keep each chunk
    #[arg(long, default_value_t = Layout::default().copies, value_parser = value_parser!(u8).range(1..=16))]
    copies: u8,
    /// The size of a chunk in bytes
    #[arg(long, default_value_t = Layout::default().chunk_bytes, value_parser = value_parser!(u32).range(64 << 10..=64 << 20))]
    chunk_bytes: u32,
}

impl From<LayoutArgs> for Layout {
    fn from(LayoutArgs { copies, chunk_bytes }: LayoutArgs) -> Self {
        Self { copies, chunk_bytes }
    }
}
