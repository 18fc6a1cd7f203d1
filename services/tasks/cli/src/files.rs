//! The files of an app: turns what the user wrote into the `uris` of its command.
//!
//! Files and folders of this machine and of synod's file system are read with the user's rights
//! (`source`) and uploaded (`upload`). A URL is passed on with its checksum. Every entry names its
//! contents by their digest, so equal definitions of an app mean equal files.

mod source;
mod spec;
mod upload;

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use synod_cli::exit::{Failure, Result};
use synod_tasks_client::files::{MAX_FILES, STORED, Unpacking, Uri};
use synod_tasks_client::read::Field;

pub(crate) use spec::{FileSpec, HELP};
use upload::{Upload, Uploader};

/// Uploads the files, unless this is a dry run, and returns the `uris`.
/// The cluster keeps the files for a minute, within which an app must refer to them.
pub(crate) async fn submit(
    nodes: &[String],
    timeout: Duration,
    specs: &[FileSpec],
    is_dry_run: bool,
) -> Result<Vec<Value>> {
    if specs.len() > MAX_FILES {
        return Err(Failure::usage(format!("an app may have {MAX_FILES} files at most")));
    }
    let (mut uris, mut uploads) = (Vec::new(), Vec::new());
    for spec in specs {
        let described = describe(nodes, timeout, spec).await;
        let (uri, upload) = described.map_err(|failure| about(spec, &failure))?;
        uris.push(uri);
        uploads.extend(upload.map(|upload| (spec, upload)));
    }
    if !is_dry_run {
        let uploader = Uploader::new(nodes, timeout);
        // The second round renews the earlier files, which have aged while the later ones were sent.
        for (spec, upload) in uploads.iter().chain(uploads.iter().rev().skip(1)) {
            uploader.send(upload).await.map_err(|failure| about(spec, &failure))?;
        }
    }
    Ok(uris)
}

fn about(spec: &FileSpec, failure: &Failure) -> Failure {
    let (FileSpec { origin, source, .. }, what) = (spec, &failure.what);
    Failure::new(failure.exit, format!("{origin}{source}: {what}; the app was not changed"))
}

async fn describe(
    nodes: &[String],
    timeout: Duration,
    spec: &FileSpec,
) -> Result<(Value, Option<Upload>)> {
    if spec.is_url() {
        let sha256 = spec.sha256.ok_or_else(|| {
            Failure::usage("a URL needs the checksum of its contents: add #sha256=HEX")
        })?;
        let uri = json!({ "value": spec.source, "sha256": sha256.to_string() });
        let name = spec.source.split('?').next().and_then(|path| path.rsplit('/').next());
        return Ok((place(uri, spec, name.unwrap_or_default(), false)?, None));
    }
    let source = source::open(&spec.source, &spec.folder, nodes, timeout).await?;
    let upload = Upload::new(source.contents).map_err(Failure::usage)?;
    if spec.sha256.is_some_and(|expected| expected != upload.digest) {
        return Err(Failure::usage(format!("its checksum is {}", upload.digest)));
    }
    let value = |name: &str| json!({ "value": format!("{STORED}{}/{name}", upload.digest) });
    let uri = if source.is_folder {
        if spec.extract.is_some() || spec.executable.is_some() {
            return Err(Failure::usage("`extract` and `executable` do not apply to a folder"));
        }
        let to = Some(spec.to.clone().unwrap_or_else(|| source.name.clone()));
        let name = format!("{}.tar", source.name);
        place(value(&name), &FileSpec { to, ..spec.clone() }, &name, false)?
    } else {
        place(value(&source.name), spec, &source.name, source.is_executable)?
    };
    Ok((uri, Some(upload)))
}

/// Adds the keys that determine how the file `name` is put into the sandbox, and checks the entry.
fn place(mut uri: Value, spec: &FileSpec, name: &str, has_executable_mode: bool) -> Result<Value> {
    let unpacking = match (spec.extract, spec.executable, Unpacking::of_name(name)) {
        (Some(true), Some(true), _) => {
            return Err(Failure::usage("`extract` and `executable` exclude each other"));
        }
        (Some(true), _, Unpacking::Copy) => {
            return Err(Failure::usage(
                "only .tar, .tar.gz, .tgz, .tar.bz2, .tbz2, .tar.xz, .txz, .tar.zst, .tzst, .zip and \
                 .gz can be extracted",
            ));
        }
        (Some(false), ..) | (_, Some(true), _) => Unpacking::Copy,
        (.., unpacking) => unpacking,
    };
    let is_copied = unpacking == Unpacking::Copy;
    uri["cache"] = true.into();
    uri["extract"] = (!is_copied).into();
    uri["executable"] = (is_copied && spec.executable.unwrap_or(has_executable_mode)).into();
    if let Some(to) = &spec.to {
        let (key, path) = match unpacking {
            Unpacking::Archive => ("extract_to", to.clone()),
            _ if to.ends_with('/') || to == "." => {
                ("output_file", Path::new(to).join(name).display().to_string())
            }
            Unpacking::Gzip if Unpacking::of_name(&format!("{to}.gz")) == Unpacking::Archive => {
                return Err(Failure::usage("a .gz file cannot be decompressed to a .tar file"));
            }
            Unpacking::Gzip => ("output_file", format!("{to}.gz")),
            Unpacking::Copy => ("output_file", to.clone()),
        };
        uri[key] = path.into();
    }
    Uri::read(Field("file", &uri)).map_err(Failure::usage)?;
    Ok(uri)
}
