//! The image from which a replica starts a guest.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_vm_core::{Dialect, Setup};

use crate::engine::Program;
use crate::error::cannot;
use crate::{Error, Result, asyncify};

const MAX_MODULE_BYTES: u64 = 256 << 20;

/// A guest's module, initial state and memory limit.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Image {
    pub(crate) module: Bytes,
    pub(crate) setup: Setup,
    pub(crate) memory_bytes: u64,
    /// Whether the module was rewritten so that snapshots can be taken.
    pub(crate) takes_snapshots: bool,
    /// Maximum size of the entries in a stored log.
    pub(crate) log_limit_bytes: Option<u64>,
}

impl Image {
    /// Reads a module, and checks that it can run within `memory_bytes`. The first call for a
    /// module is slow, and reports each slow step to `busy`.
    pub fn new(
        path: &Path,
        setup: Setup,
        memory_bytes: u64,
        takes_snapshots: bool,
        busy: &dyn Fn(&str),
    ) -> Result<Self> {
        let refuse =
            |why: &dyn std::fmt::Display| Error::Usage(format!("{} {why}", path.display()));
        let mut module = Vec::new();
        let read = File::open(path)
            .and_then(|file| file.take(MAX_MODULE_BYTES + 1).read_to_end(&mut module));
        read.map_err(|error| Error::Usage(cannot("read", path)(error).to_string()))?;
        match module.first_chunk() {
            Some(b"\0asm\x01\0\0\0") if module.len() as u64 <= MAX_MODULE_BYTES => {}
            Some(b"\0asm\x01\0\0\0") => return Err(refuse(&"is larger than 256 MiB")),
            Some([0, b'a', b's', b'm', _, _, 1, 0]) => {
                return Err(refuse(
                    &"is a component; only core modules of WASI preview 1 run here",
                ));
            }
            _ => return Err(refuse(&"is not a WebAssembly module in the binary format")),
        }
        let named = |error| if let Error::Usage(why) = error { refuse(&why) } else { error };
        if takes_snapshots {
            module = asyncify::rewrite(&module, busy).map_err(named)?;
        }
        let module = module.into();
        let mut image =
            Self { module, setup, memory_bytes, takes_snapshots, log_limit_bytes: None };
        let program = Program::load(&image, busy).map_err(named)?;
        // The C library from the time of `wasi_unstable` exits if the environment is empty.
        if image.setup.env.is_empty() && program.imports(Dialect::Unstable) {
            image.setup.env.push("LISTEN_FD=".into());
        }
        Ok(image)
    }

    /// Makes stored logs stop when their entries reach this size. Snapshots keep a log short
    /// instead, so a guest that takes them has no limit.
    pub fn limit_log(&mut self, limit_bytes: u64) {
        self.log_limit_bytes = (!self.takes_snapshots).then_some(limit_bytes);
    }
}
