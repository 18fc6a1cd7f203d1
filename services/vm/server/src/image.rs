//! The image from which a replica starts a guest.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_vm::Setup;

use crate::engine::Program;
use crate::error::cannot;
use crate::{Error, Result, asyncify};

const MAX_MODULE_BYTES: u64 = 256 << 20;

/// A guest's module, initial state and memory limit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Image {
    pub(crate) module: Bytes,
    pub(crate) setup: Setup,
    pub(crate) memory_bytes: u64,
    /// Whether the module was rewritten so that snapshots can be taken.
    pub(crate) takes_snapshots: bool,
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
        let image = Self { module: module.into(), setup, memory_bytes, takes_snapshots };
        Program::load(&image, busy).map_err(named)?;
        Ok(image)
    }
}
