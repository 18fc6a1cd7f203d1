//! Copies the files that `files/` links to into `OUT_DIR`, from where the crate embeds them.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=files");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    copy(Path::new("files"), &out)
}

fn copy(folder: &Path, out: &Path) -> io::Result<()> {
    fs::create_dir_all(out.join(folder))?;
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            copy(&path, out)?;
        } else {
            fs::write(out.join(&path), read_through_link(&path)?)?;
        }
    }
    Ok(())
}

/// Reads a file. Where Git cannot make a symbolic link, as on Windows, it writes the link's target
/// into a plain file.
fn read_through_link(path: &Path) -> io::Result<Vec<u8>> {
    let contents = fs::read(path)?;
    match str::from_utf8(&contents) {
        Ok(target) if target.starts_with("../../apps/") && !target.contains('\n') => {
            let target = path.with_file_name(target);
            println!("cargo::rerun-if-changed={}", target.display());
            fs::read(target)
        }
        _ => Ok(contents),
    }
}
