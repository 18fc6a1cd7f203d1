//! Writes the lab as a static site.

use std::fs;
use std::path::Path;

use synod_lab::Course;

use crate::FILES;
use crate::teach::Error;

/// The WebAssembly module. It is empty unless the build was given one: see `build.rs`.
pub(crate) const MODULE: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/module.wasm"));

const MODULE_NAME: &str = "lab.wasm";
/// The file from which the site's page loads a teacher's scenarios.
const COURSE_NAME: &str = "course.txt";

/// See [`export`](crate::teach::export).
pub(crate) fn write(site: &Path, module: &[u8], course: Option<&Course>) -> Result<(), Error> {
    if module.is_empty() {
        return Err(Error::NoSite);
    }
    let has_files = fs::read_dir(site).is_ok_and(|mut entries| entries.next().is_some());
    if site.is_file() || has_files && !site.join(MODULE_NAME).exists() {
        return Err(Error::InUse(site.into()));
    }

    let write = |name: &str, contents: &[u8]| {
        let path = site.join(name);
        let parent = path.parent().map_or(Ok(()), fs::create_dir_all);
        parent.and_then(|()| fs::write(&path, contents)).map_err(|error| Error::Write(path, error))
    };
    // The module comes first, so that an interrupted export can be repeated in the same directory.
    write(MODULE_NAME, module)?;
    for (name, contents) in FILES {
        match (*name, course) {
            ("index.html", _) => {
                // With this attribute, the page loads the module and calls no server.
                let marked = format!("<html data-module=\"{MODULE_NAME}\"");
                write(
                    name,
                    String::from_utf8_lossy(contents).replacen("<html", &marked, 1).as_bytes(),
                )?;
            }
            (COURSE_NAME, Some(course)) => write(name, course.handout().as_bytes())?,
            // A teacher may have edited the course of an earlier export.
            (COURSE_NAME, None) if site.join(name).exists() => {}
            _ => write(name, contents)?,
        }
    }
    Ok(())
}
