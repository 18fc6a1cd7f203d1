//! The arguments of `synod fs`.

use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};
use synod_files::{Layout, Path};

const EXAMPLES: &str = "\
Examples:
  synod up fs --detach
  synod fs put -r photos /photos
  synod fs snapshot /photos /photos-monday
  tail -f app.log | synod fs append /logs/app";

/// The arguments of `synod fs`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct FsArgs {
    /// A cluster.toml, or the HTTP addresses of nodes, `host:port,host:port`; else the cluster of the running `synod up`
    #[arg(long, value_name = "FILE|ADDRESSES", env = "SYNOD_CLUSTER", global = true)]
    pub(crate) cluster: Option<String>,
    /// How long each request, or each piece of a file, is tried, in milliseconds
    #[arg(long, global = true, default_value_t = 30_000, value_parser = value_parser!(u32).range(1..))]
    pub(crate) timeout_ms: u32,
    /// Print JSON, for programs
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Copy a local file or folder in; each file appears when it is complete
    Put {
        /// What to copy; - is standard input
        local: PathBuf,
        /// Its path, or a directory to put it into
        path: Path,
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        layout: LayoutArgs,
    },
    /// Copy a file or directory out
    Get {
        /// What to copy
        path: Path,
        /// Its local name, or a folder to put it into; - is standard output
        #[arg(default_value = ".")]
        local: PathBuf,
        #[command(flatten)]
        how: How,
    },
    /// Print a file
    Cat {
        #[command(flatten)]
        what: Subject,
        /// Begin at this byte
        #[arg(long, default_value_t = 0)]
        offset: u64,
        /// Print so many bytes at most
        #[arg(long)]
        length: Option<u64>,
        /// Print what `append` has written, a record on each line
        #[arg(long, conflicts_with_all = ["offset", "length"])]
        records: bool,
    },
    /// Write standard input into a file at an offset
    Write {
        /// The file; it is made if it is missing
        path: Path,
        /// Where the first byte goes; a gap before it reads as zeros
        #[arg(long)]
        offset: u64,
    },
    /// Append records, each whole and once, while others append too
    Append {
        /// The file; it is made if it is missing
        path: Path,
        /// The records; without any, the lines of standard input
        records: Vec<String>,
    },
    /// List a directory: copies, bytes, time of the last change, path
    Ls {
        #[command(flatten)]
        what: Subject,
        /// List the directories in it too
        #[arg(long, short)]
        recursive: bool,
    },
    /// Show a file or directory, and where its chunks are
    Stat(Subject),
    /// Count the files and bytes of a tree, and of what was deleted from it
    Du(Subject),
    /// Make a directory, and those above it
    Mkdir {
        /// The directory
        path: Path,
    },
    /// Move or rename, atomically
    Mv {
        /// A file or directory
        from: Path,
        /// Its new path, or a directory to move it into
        to: Path,
        /// Replace a file that is there; it goes to the trash
        #[arg(long, short)]
        force: bool,
    },
    /// Copy a file or tree at one instant, without copying its bytes
    Snapshot {
        /// A file or directory
        from: Path,
        /// The path of the copy
        to: Path,
    },
    /// Change how many copies a file has
    Copies {
        /// The file
        path: Path,
        /// How many
        #[arg(value_parser = value_parser!(u8).range(1..=16))]
        copies: u8,
    },
    /// Move a file or directory to the trash
    Rm {
        /// What to delete
        path: Path,
        /// Delete a directory with all that is in it
        #[arg(long, short)]
        recursive: bool,
    },
    /// Bring back what was deleted last at a path
    Undelete {
        /// The path that was given to `rm`
        path: Path,
    },
    /// List what can be brought back, or free its space
    Trash {
        /// Only what was deleted at or below this path
        #[arg(default_value = "/")]
        path: Path,
        /// Delete it for good
        #[arg(long)]
        empty: bool,
    },
    /// Show the chunk servers and the files that lack copies; exit code 1 if a chunk lacks copies
    Health,
}

impl Command {
    pub(crate) fn is_stale(&self) -> bool {
        matches!(self, Self::Cat { what, .. } | Self::Ls { what, .. } | Self::Stat(what) | Self::Du(what) if what.stale)
    }
}

#[derive(Args, Debug)]
pub(crate) struct Subject {
    /// A path in the file system
    #[arg(default_value = "/")]
    pub(crate) path: Path,
    /// Take one node's word, even without a majority, and say how old it may be
    #[arg(long)]
    stale: bool,
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct How {
    /// Copy a folder with all that is in it
    #[arg(long, short)]
    pub(crate) recursive: bool,
    /// Replace files that are there
    #[arg(long, short)]
    pub(crate) force: bool,
}

#[derive(Args, Debug)]
pub(crate) struct LayoutArgs {
    /// How many servers keep each chunk
    #[arg(long, default_value_t = Layout::default().copies, value_parser = value_parser!(u8).range(1..=16))]
    copies: u8,
    /// The size of a chunk
    #[arg(long, default_value_t = Layout::default().chunk_bytes, value_parser = value_parser!(u32).range(64 << 10..=64 << 20))]
    chunk_bytes: u32,
}

impl From<LayoutArgs> for Layout {
    fn from(LayoutArgs { copies, chunk_bytes }: LayoutArgs) -> Self {
        Self { copies, chunk_bytes }
    }
}
