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
    /// Timeout of each request or piece of a file, including retries, in milliseconds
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
    /// Upload a local file or folder; each file appears when it is complete
    Put {
        /// The file or folder to copy; - is standard input
        local: PathBuf,
        /// The destination path, or a directory to copy into
        path: Path,
        #[command(flatten)]
        flags: CopyArgs,
        #[command(flatten)]
        layout: LayoutArgs,
    },
    /// Download a file or directory
    Get {
        /// The file or directory to copy
        path: Path,
        /// The local name, or a folder to copy into; - is standard output
        #[arg(default_value = ".")]
        local: PathBuf,
        #[command(flatten)]
        flags: CopyArgs,
    },
    /// Print a file
    Cat {
        #[command(flatten)]
        source: ReadArgs,
        /// Begin at this byte
        #[arg(long, default_value_t = 0)]
        offset: u64,
        /// Maximum number of bytes to print
        #[arg(long)]
        length: Option<u64>,
        /// Print the records that `append` has written, one per line
        #[arg(long, conflicts_with_all = ["offset", "length"])]
        records: bool,
    },
    /// Write standard input into a file at an offset
    Write {
        /// The file; it is created if it is missing
        path: Path,
        /// The offset of the first byte; a gap before it reads as zeros
        #[arg(long)]
        offset: u64,
    },
    /// Append records, each whole and once, while others append too
    Append {
        /// The file; it is created if it is missing
        path: Path,
        /// The records; without any, the lines of standard input
        records: Vec<String>,
    },
    /// List a directory: copies, bytes, time of the last change, path
    Ls {
        #[command(flatten)]
        source: ReadArgs,
        /// Also list all subdirectories
        #[arg(long, short)]
        recursive: bool,
    },
    /// Show a file or directory, and where its chunks are
    Stat(ReadArgs),
    /// Count the files and bytes of a tree, and of what was deleted from it
    Du(ReadArgs),
    /// Create a directory and its missing parents
    Mkdir {
        /// The directory
        path: Path,
    },
    /// Move or rename, atomically
    Mv {
        /// A file or directory
        from: Path,
        /// The new path, or a directory to move into
        to: Path,
        /// Replace an existing file, which goes to the trash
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
        /// The number of copies
        #[arg(value_parser = value_parser!(u8).range(1..=16))]
        copies: u8,
    },
    /// Move a file or directory to the trash
    Rm {
        /// The file or directory to delete
        path: Path,
        /// Delete a directory with all its contents
        #[arg(long, short)]
        recursive: bool,
    },
    /// Restore the most recent deletion at a path
    Undelete {
        /// The path that was given to `rm`
        path: Path,
    },
    /// List the deletions that can be restored, or free their space
    Trash {
        /// Select only deletions at or below this path
        #[arg(default_value = "/")]
        path: Path,
        /// Remove the selected deletions permanently
        #[arg(long)]
        empty: bool,
    },
    /// Show the chunk servers and the files that lack copies; exit code 1 if a chunk lacks copies
    Health,
}

impl Command {
    pub(crate) fn is_stale(&self) -> bool {
        matches!(self, Self::Cat { source, .. } | Self::Ls { source, .. } | Self::Stat(source) | Self::Du(source) if source.stale)
    }
}

#[derive(Args, Debug)]
pub(crate) struct ReadArgs {
    /// A path in the file system
    #[arg(default_value = "/")]
    pub(crate) path: Path,
    /// Accept one node's answer, even without a majority, and print its maximum age
    #[arg(long)]
    stale: bool,
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct CopyArgs {
    /// Copy a folder with all its contents
    #[arg(long, short)]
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
