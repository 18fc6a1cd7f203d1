//! Prepares a module for snapshots.
//!
//! A compiling engine cannot save a guest's stack. Binaryen's Asyncify pass rewrites the guest to
//! save it: when a call to the host returns, every function writes its locals to memory and
//! returns, and later reads them back.

use std::process::{Command, Stdio};
use std::{fs, io};

use wasm_encoder::{ExportKind, ExportSection, Module, RawSection};
use wasmparser::{ExternalKind, Parser, Payload};

use crate::cache::cached;
use crate::error::cannot;
use crate::home::xdg;
use crate::{Error, Result};

/// The prefix of the export names of a guest's globals.
pub(crate) const GLOBAL: &str = "synod.global.";

/// The options of `wasm-opt`. Without `-O2`, frames grow so much that stacks overflow.
const PASS: &str = "--strip-debug --asyncify -O2 --enable-mutable-globals --enable-sign-ext --enable-bulk-memory \
                    --enable-nontrapping-float-to-int --enable-simd --enable-multivalue";

/// Rewrites a module so that it can unwind its stack and exports its globals.
pub(crate) fn rewrite(module: &[u8], busy: &dyn Fn(&str)) -> Result<Vec<u8>> {
    cached("asyncify-1.wasm", module, || {
        let exported = export_globals(module)
            .map_err(|error| Error::Usage(format!("is malformed: {error}")))?;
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

/// Adds an export for each global, including the stack pointer. Other sections are copied unchanged.
/// A guest that can run here imports no globals, so their indexes start at 0.
fn export_globals(module: &[u8]) -> wasmparser::Result<Vec<u8>> {
    let (mut rewritten, mut globals) = (Module::new(), 0);
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::ExportSection(section) => {
                let mut exports = ExportSection::new();
                for export in section {
                    let export = export?;
                    exports.export(export.name, export_kind(export.kind), export.index);
                }
                for index in 0..globals {
                    exports.export(&format!("{GLOBAL}{index}"), ExportKind::Global, index);
                }
                rewritten.section(&exports);
            }
            payload => {
                if let Payload::GlobalSection(section) = &payload {
                    // Read the globals, so that a false count cannot make the export section huge.
                    section.clone().into_iter().try_for_each(|global| global.map(drop))?;
                    globals = section.count();
                }
                // `get` fails only for a truncated code section, which the parser reports next.
                if let Some((id, range)) = payload.as_section()
                    && let Some(data) = module.get(range)
                {
                    rewritten.section(&RawSection { id, data });
                }
            }
        }
    }
    Ok(rewritten.finish())
}

fn export_kind(kind: ExternalKind) -> ExportKind {
    match kind {
        ExternalKind::Func | ExternalKind::FuncExact => ExportKind::Func,
        ExternalKind::Table => ExportKind::Table,
        ExternalKind::Memory => ExportKind::Memory,
        ExternalKind::Global => ExportKind::Global,
        ExternalKind::Tag => ExportKind::Tag,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_global_gets_an_export_and_a_malformed_module_is_refused() {
        let head = b"\0asm\x01\0\0\0\x06\x06\x01\x7f\x01\x41\0\x0b";
        let module = [&head[..], b"\x07\x05\x01\x01m\x02\0"].concat();
        let exported = [&head[..], b"\x07\x16\x02\x01m\x02\0\x0esynod.global.0\x03\0"].concat();
        assert_eq!(export_globals(&module).unwrap(), exported);
        assert!(export_globals(&module[..module.len() - 1]).is_err());
        let false_count = b"\0asm\x01\0\0\0\x06\x05\xff\xff\xff\xff\x0f\x07\x01\0";
        assert!(export_globals(false_count).is_err());
    }

    #[test]
    fn a_module_that_ends_inside_its_code_is_refused() {
        let module = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x03\x02\x01\0\x0a\x04\x01\x02\0\x0b";
        assert_eq!(export_globals(module).unwrap(), module);
        assert!(export_globals(&module[..module.len() - 1]).is_err());
    }
}
