//! Snapshots in the middle of a run.
//!
//! No engine that compiles can save a guest's stack. Binaryen's Asyncify pass rewrites the guest so that it can, when a
//! call to the host returns: every function then writes its locals to memory and returns, and later reads them back.

use std::process::{Command, Stdio};
use std::{fs, io};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cache::cached;
use crate::error::cannot;
use crate::home::xdg;
use crate::{Error, Result};

/// The prefix of the export names of a guest's globals.
pub(crate) const GLOBAL: &str = "synod.global.";

const GLOBAL_SECTION: u8 = 6;
const EXPORT_SECTION: u8 = 7;
const EXPORT_OF_GLOBAL: u8 = 3;

/// Without `-O2`, frames grow so much that stacks overflow.
const PASS: &str = "--strip-debug --asyncify -O2 --enable-mutable-globals --enable-sign-ext --enable-bulk-memory \
                    --enable-nontrapping-float-to-int --enable-simd --enable-multivalue";

/// A whole guest.
#[derive(Serialize, Deserialize)]
pub(crate) struct Snapshot<W> {
    pub(crate) world: W,
    pub(crate) frozen: Frozen,
}

/// A guest's state in the WebAssembly engine. Tables are left out: compilers fill them once, at the
/// start.
#[derive(Serialize, Deserialize)]
pub(crate) struct Frozen {
    pub(crate) memory: Bytes,
    pub(crate) globals: Vec<u128>,
    /// The stack, as Asyncify wrote it.
    pub(crate) stack: Bytes,
    /// The arguments of the interrupted call.
    pub(crate) args: Vec<u64>,
}

/// Rewrites a module so that it can unwind its stack and exports its globals.
pub(crate) fn rewrite(module: &[u8], busy: &dyn Fn(&str)) -> Result<Vec<u8>> {
    cached("asyncify-1.wasm", module, || {
        let exported = export_globals(module).ok_or_else(|| Error::Usage("is malformed".into()))?;
        busy("rewriting it with wasm-opt");
        let path =
            xdg("XDG_CACHE_HOME", ".cache")?.join(format!("rewriting-{}.wasm", std::process::id()));
        fs::write(&path, exported).map_err(cannot("write", &path))?;
        let mut pass = Command::new("wasm-opt");
        pass.arg(&path).args(PASS.split_whitespace()).arg("-o").arg(&path).stdin(Stdio::null());
        let rewritten = match pass.output() {
            Ok(output) if output.status.success() => {
                fs::read(&path).map_err(|error| error.to_string())
            }
            Ok(output) => Err(String::from_utf8_lossy(&output.stderr).chars().take(500).collect()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err("it is not on the PATH; install binaryen, or do without --snapshots".into())
            }
            Err(error) => Err(error.to_string()),
        };
        fs::remove_file(&path).ok();
        rewritten
            .map_err(|why| Error::Usage(format!("cannot be rewritten by wasm-opt: {}", why.trim())))
    })
}

/// Adds an export for each global, the stack pointer among them. A guest that runs here imports none.
fn export_globals(module: &[u8]) -> Option<Vec<u8>> {
    let (header, mut rest) = module.split_at_checked(8)?;
    let (mut out, mut globals) = (header.to_vec(), 0);
    while let Some((&id, tail)) = rest.split_first() {
        let (size, tail) = read_number(tail)?;
        let mut section;
        (section, rest) = tail.split_at_checked(size)?;
        let mut exports = Vec::new();
        if id == GLOBAL_SECTION {
            globals = read_number(section).filter(|(count, _)| *count < size)?.0;
        } else if id == EXPORT_SECTION {
            let (count, old) = read_number(section)?;
            write_number(count + globals, &mut exports);
            exports.extend(old);
            for index in 0..globals {
                let name = format!("{GLOBAL}{index}");
                write_number(name.len(), &mut exports);
                exports.extend(name.bytes().chain([EXPORT_OF_GLOBAL]));
                write_number(index, &mut exports);
            }
            section = &exports;
        }
        out.push(id);
        write_number(section.len(), &mut out);
        out.extend(section);
    }
    Some(out)
}

/// LEB128, of 32 bits.
fn read_number(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (digits, rest) = bytes.split_at(bytes.iter().take(5).position(|byte| *byte < 0x80)? + 1);
    Some((digits.iter().rfold(0, |number, digit| number << 7 | usize::from(digit & 0x7f)), rest))
}

fn write_number(mut number: usize, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_global_gets_an_export_and_a_module_that_is_cut_short_is_refused() {
        let head = b"\0asm\x01\0\0\0\x06\x06\x01\x7f\x01\x41\0\x0b";
        let module = [&head[..], b"\x07\x05\x01\x01m\x02\0"].concat();
        let exported = [&head[..], b"\x07\x16\x02\x01m\x02\0\x0esynod.global.0\x03\0"].concat();
        assert_eq!(export_globals(&module), Some(exported));
        assert_eq!(export_globals(&module[..module.len() - 1]), None);
    }
}
