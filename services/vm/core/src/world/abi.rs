//! The names and numbers of WASI preview 1, and of `wasi_unstable` before it.

use serde::{Deserialize, Serialize};

/// The module that a guest imports from. The older differs in `filestat`, in `whence`, and in subscriptions to a clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// `wasi_snapshot_preview1`.
    Preview1,
    /// `wasi_unstable`.
    Unstable,
}

impl Dialect {
    pub fn named(module: &str) -> Option<Self> {
        match module {
            "wasi_snapshot_preview1" => Some(Self::Preview1),
            "wasi_unstable" => Some(Self::Unstable),
            _ => None,
        }
    }
}

macro_rules! functions {
    ($($variant:ident $name:literal $parameters:literal,)+) => {
        /// A WASI function that a guest may call.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
        pub enum Function {
            $(#[doc = $name] $variant,)+
        }

        impl Function {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// The function's import name.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// The parameter types: `i` for 32 bits, `I` for 64. All functions but `proc_exit`
            /// return an [`Errno`] in 32 bits.
            pub fn parameters(self) -> &'static str {
                match self { $(Self::$variant => $parameters,)+ }
            }
        }
    };
}

functions! {
    ArgsGet "args_get" "ii",
    ArgsSizesGet "args_sizes_get" "ii",
    EnvironGet "environ_get" "ii",
    EnvironSizesGet "environ_sizes_get" "ii",
    ClockResGet "clock_res_get" "ii",
    ClockTimeGet "clock_time_get" "iIi",
    FdAdvise "fd_advise" "iIIi",
    FdAllocate "fd_allocate" "iII",
    FdClose "fd_close" "i",
    FdDatasync "fd_datasync" "i",
    FdFdstatGet "fd_fdstat_get" "ii",
    FdFdstatSetFlags "fd_fdstat_set_flags" "ii",
    FdFdstatSetRights "fd_fdstat_set_rights" "iII",
    FdFilestatGet "fd_filestat_get" "ii",
    FdFilestatSetSize "fd_filestat_set_size" "iI",
    FdFilestatSetTimes "fd_filestat_set_times" "iIIi",
    FdPread "fd_pread" "iiiIi",
    FdPrestatGet "fd_prestat_get" "ii",
    FdPrestatDirName "fd_prestat_dir_name" "iii",
    FdPwrite "fd_pwrite" "iiiIi",
    FdRead "fd_read" "iiii",
    FdReaddir "fd_readdir" "iiiIi",
    FdRenumber "fd_renumber" "ii",
    FdSeek "fd_seek" "iIii",
    FdSync "fd_sync" "i",
    FdTell "fd_tell" "ii",
    FdWrite "fd_write" "iiii",
    PathCreateDirectory "path_create_directory" "iii",
    PathFilestatGet "path_filestat_get" "iiiii",
    PathFilestatSetTimes "path_filestat_set_times" "iiiiIIi",
    PathLink "path_link" "iiiiiii",
    PathOpen "path_open" "iiiiiIIii",
    PathReadlink "path_readlink" "iiiiii",
    PathRemoveDirectory "path_remove_directory" "iii",
    PathRename "path_rename" "iiiiii",
    PathSymlink "path_symlink" "iiiii",
    PathUnlinkFile "path_unlink_file" "iii",
    PollOneoff "poll_oneoff" "iiii",
    ProcExit "proc_exit" "i",
    ProcRaise "proc_raise" "i",
    SchedYield "sched_yield" "",
    RandomGet "random_get" "ii",
    SockAccept "sock_accept" "iii",
    SockRecv "sock_recv" "iiiiii",
    SockSend "sock_send" "iiiii",
    SockShutdown "sock_shutdown" "ii",
}

/// The result code of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Errno {
    Success = 0,
    Again = 6,
    Badf = 8,
    Exist = 20,
    Fault = 21,
    Fbig = 22,
    Ilseq = 25,
    Inval = 28,
    Isdir = 31,
    Loop = 32,
    Mfile = 33,
    Nametoolong = 37,
    Noent = 44,
    Nospc = 51,
    Notconn = 53,
    Notdir = 54,
    Notempty = 55,
    Notsock = 57,
    Notsup = 58,
    Perm = 63,
    Pipe = 64,
    Spipe = 70,
    // Out of order, because snapshots store the index of a variant.
    Connreset = 15,
}

pub(super) mod filetype {
    pub(crate) const UNKNOWN: u8 = 0;
    pub(crate) const CHARACTER_DEVICE: u8 = 2;
    pub(crate) const DIRECTORY: u8 = 3;
    pub(crate) const REGULAR_FILE: u8 = 4;
    pub(crate) const SOCKET_STREAM: u8 = 6;
    pub(crate) const SYMBOLIC_LINK: u8 = 7;
}

pub(super) mod fdflags {
    pub(crate) const APPEND: u16 = 1;
    pub(crate) const DSYNC: u16 = 2;
    pub(crate) const NONBLOCK: u16 = 4;
    pub(crate) const SYNC: u16 = 16;
}

pub(super) mod rights {
    pub(crate) const READ: u64 = 1 << 1;
    pub(crate) const SEEK: u64 = 1 << 2;
    pub(crate) const TELL: u64 = 1 << 5;
    pub(crate) const WRITE: u64 = 1 << 6;
    const ALLOCATE: u64 = 1 << 8;
    const PATH_SET_SIZE: u64 = 1 << 19;
    const SET_SIZE: u64 = 1 << 22;
    pub(crate) const ALL: u64 = (1 << 30) - 1;
    /// The rights that a directory does not report. Preview 1 has no call that sets a size by path.
    pub(crate) const OF_FILES: u64 = SEEK | TELL | WRITE | ALLOCATE | SET_SIZE | PATH_SET_SIZE;
}
