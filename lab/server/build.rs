//! Lists the files below `web/`, so that a new picture needs no line of Rust. Also embeds the
//! static site's WebAssembly module, if `SYNOD_LAB_MODULE` holds its absolute path.

use std::path::{MAIN_SEPARATOR, Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=web");
    let mut paths = Vec::new();
    collect(Path::new("web"), &mut paths)?;
    paths.sort();

    let target = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let mut entries = Vec::new();
    for (number, path) in paths.iter().enumerate() {
        // The name is part of a URL, which has slashes on every system.
        let name = path.to_string_lossy().replace(MAIN_SEPARATOR, "/");
        let name = name.trim_start_matches("web/");
        fs::write(target.join(number.to_string()), read_through_link(path)?)?;
        entries.push(format!("({name:?}, include_bytes!(\"{number}\")),\n"));
    }
    fs::write(target.join("files.rs"), format!("&[\n{}]\n", entries.concat()))?;
    fs::write(target.join("module.wasm"), module()?)
}

/// The WebAssembly module, or no bytes. It needs a Rust target that most builders do not have.
fn module() -> io::Result<Vec<u8>> {
    println!("cargo::rerun-if-env-changed=SYNOD_LAB_MODULE");
    let Some(path) = env::var("SYNOD_LAB_MODULE").ok().filter(|path| !path.is_empty()) else {
        return Ok(Vec::new());
    };
    println!("cargo::rerun-if-changed={path}");
    let failed = |reason: String| io::Error::other(format!("SYNOD_LAB_MODULE={path}: {reason}"));
    let module = fs::read(&path).map_err(|error| failed(error.to_string()))?;
    if !module.starts_with(b"\0asm") {
        return Err(failed("this is not a WebAssembly module".into()));
    }
    Ok(module)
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

fn collect(directory: &Path, paths: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, paths)?;
        } else {
            paths.push(path);
        }
    }
    Ok(())
}
