//! Builds the lab as a static site: the page's files, and the simulator as WebAssembly.

use std::error::Error;
use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

const TARGET: &str = "wasm32-unknown-unknown";
/// The module's name in the site.
const MODULE: &str = "lab.wasm";

/// Writes the site to `site`, which must be new, empty, or hold an earlier build.
/// Fails if `site` holds other files, the target is not installed, or building or writing fails.
pub fn build(root: &Path, site: &Path) -> Result<(), Box<dyn Error>> {
    let has_files = fs::read_dir(site).is_ok_and(|mut entries| entries.next().is_some());
    if site.is_file() || (has_files && !site.join(MODULE).exists()) {
        return Err(format!("{} is in use; name a new or empty directory", site.display()).into());
    }
    if !has_target(root)? {
        let advice =
            format!("`rustup target add {TARGET}`, or from conda-forge as rust-std-{TARGET}");
        return Err(
            format!("Rust's WebAssembly target is missing; install it with {advice}").into()
        );
    }
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root).args(["build", "--package", "synod-lab-systems", "--example", "wasm"]);
    if !cargo.args(["--profile", "site", "--target", TARGET]).status()?.success() {
        return Err("the WebAssembly module could not be built; nothing was written".into());
    }
    let metadata = cargo_metadata::MetadataCommand::new().current_dir(root).no_deps().exec()?;
    let module = metadata.target_directory.join(TARGET).join("site/examples/wasm.wasm");
    fs::create_dir_all(site)?;
    fs::copy(module, site.join(MODULE))?;
    copy_files(&root.join("lab/server/web"), site)?;
    // With this attribute, the page loads the module and calls no server.
    let index = fs::read_to_string(site.join("index.html"))?;
    let index = index.replacen("<html", &format!("<html data-module=\"{MODULE}\""), 1);
    Ok(fs::write(site.join("index.html"), index)?)
}

fn has_target(root: &Path) -> io::Result<bool> {
    let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    let printed = rustc.current_dir(root).args(["--print", "target-libdir", "--target", TARGET]);
    Ok(Path::new(String::from_utf8_lossy(&printed.output()?.stdout).trim()).is_dir())
}

/// Copies a directory. Links become files.
pub(crate) fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (source, copy) = (entry.path(), to.join(entry.file_name()));
        if source.is_dir() {
            copy_files(&source, &copy)?;
        } else {
            fs::copy(source, copy)?;
        }
    }
    Ok(())
}
