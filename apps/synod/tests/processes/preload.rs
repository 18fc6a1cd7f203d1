//! Libraries that make a system call of the shipped program fail or hang, or that shift its clock.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::{Cluster, run, synod_of};

/// A library whose syncs wait while the file `$HANG` exists. With `$HANG_IN`, only those of paths
/// that contain this text wait.
const HANGING_SYNCS: &str = r#"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
static void hang(int file) {
    char link[32], path[4096] = {0};
    sprintf(link, "/proc/self/fd/%d", file);
    const char *place = getenv("HANG_IN");
    if (place && (readlink(link, path, sizeof path - 1) < 0 || !strstr(path, place))) return;
    while (access(getenv("HANG"), F_OK) == 0) usleep(20000);
}
int fsync(int file) { hang(file); return syscall(SYS_fsync, file); }
int fdatasync(int file) { hang(file); return syscall(SYS_fdatasync, file); }
"#;

/// A library whose syncs fail.
pub(crate) const FAILING_SYNCS: &str = "
#include <errno.h>
int fsync(int file) { errno = EIO; return -1; }
int fdatasync(int file) { errno = EIO; return -1; }
";

/// A library that adds the number of seconds in the file `SHIFT` to the wall clock.
const SHIFTED_CLOCK: &str = "
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static volatile long long *shift;
__attribute__((constructor)) static void begin(void) {
    int file = open(SHIFT, O_RDONLY);
    if (file >= 0) { shift = mmap(0, 8, PROT_READ, MAP_SHARED, file, 0); close(file); }
}
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (!result && shift && clock == CLOCK_REALTIME) time->tv_sec += *shift;
    return result;
}
";

/// The wall clock of the processes that preload its library.
pub(crate) struct ShiftedClock {
    pub(crate) library: PathBuf,
    shift: fs::File,
}

impl ShiftedClock {
    pub(crate) fn new(dir: &Path, ahead_s: i64) -> Self {
        let path = dir.join("shift");
        let library = compile(dir, &format!("#define SHIFT {path:?}{SHIFTED_CLOCK}"));
        let clock = Self { library, shift: fs::File::create(path).unwrap() };
        clock.set_ahead(ahead_s);
        clock
    }

    pub(crate) fn set_ahead(&self, ahead_s: i64) {
        self.shift.write_all_at(&ahead_s.to_ne_bytes(), 0).unwrap();
    }
}

/// Compiles `source` in `dir`. Returns the value for `LD_PRELOAD`.
pub(crate) fn compile(dir: &Path, source: &str) -> PathBuf {
    fs::write(dir.join("preload.c"), source).unwrap();
    let arguments = ["-shared", "-fPIC", "-o", "preload.so", "preload.c"];
    run(Command::new("cc").current_dir(dir).args(arguments)).expect_code(0);
    dir.join("preload.so")
}

impl Cluster {
    /// The program under test with this library, for [`run_command`](Self::run_command).
    pub(crate) fn preloaded(&self, library: &Path) -> Command {
        let program = std::env::var("SYNOD_TEST_PROGRAM");
        let program = program.as_deref().unwrap_or(env!("CARGO_BIN_EXE_synod"));
        let mut command = synod_of(program.as_ref(), &self.path(""));
        command.env("LD_PRELOAD", library);
        command
    }

    /// Starts a node whose syncs obey [`set_hung`](Self::set_hung).
    pub(crate) fn run_on_bad_disk(&mut self, node: usize) {
        let library = compile(&self.path(""), HANGING_SYNCS);
        let mut command = self.preloaded(&library);
        command.env("HANG", self.path("hang"));
        self.run_command(node, command);
    }

    /// Makes the syncs of paths that contain `place` obey [`set_hung`](Self::set_hung).
    pub(crate) fn hang_in(&self, place: &str, command: &mut Command) {
        let library = compile(&self.path(""), HANGING_SYNCS);
        command.env("LD_PRELOAD", library).env("HANG", self.path("hang")).env("HANG_IN", place);
    }

    pub(crate) fn set_hung(&self, is_hung: bool) {
        let file = self.path("hang");
        if is_hung { fs::write(file, "") } else { fs::remove_file(file) }.unwrap();
    }
}
