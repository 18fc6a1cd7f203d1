//! The OCI image: the last stage of `deploy/Containerfile`, built without an engine or a registry.

use std::fs;
use std::process::Command;

use super::run::{output, run};
use super::{Outcome, Release};

/// The base that the container file names. A minimal Debian of the same release replaces it.
const BASE: &str = "debian:bookworm-slim";
const SUITE: &str = "bookworm";

/// Builds the image, and returns the name of its archive.
pub(super) fn pack(release: &Release<'_>) -> Outcome<String> {
    // Private storage leaves the builder's own images alone, and `vfs` needs no mounts.
    let storage = release.work.join("images");
    let buildah = || {
        let mut buildah = Command::new("buildah");
        buildah.arg("--root").arg(storage.join("root")).arg("--runroot").arg(storage.join("run"));
        buildah.args(["--storage-driver", "vfs"]).current_dir(&release.work);
        buildah
    };

    // apt lets users add the programs of their tasks. Certificates are for tasks' downloads.
    let mut mmdebstrap = Command::new("mmdebstrap");
    mmdebstrap
        .current_dir(&release.work)
        .args(["--variant=apt", "--include=ca-certificates,passwd"]);
    for folder in ["doc", "info", "locale", "man"] {
        mmdebstrap.arg(format!("--dpkgopt=path-exclude=/usr/share/{folder}/*"));
    }
    mmdebstrap.arg("--dpkgopt=path-include=/usr/share/doc/*/copyright");
    // mmdebstrap copies these from the builder's machine.
    mmdebstrap.arg(r#"--customize-hook=rm -f "$1/etc/hostname" "$1/etc/resolv.conf""#);
    run(mmdebstrap.args([SUITE, "base.tar"]))?;
    let container = output(buildah().args(["from", "scratch"]))?;
    run(buildah().args(["add", "--quiet", container.trim(), "base.tar", "/"]))?;
    run(buildah().args(["commit", "--quiet", "--rm", container.trim(), "base"]))?;

    // This folder replaces the stage that compiles, so the image gets the archive's program.
    let built = release.work.join("stage/source/target/release");
    fs::create_dir_all(&built)?;
    fs::copy(&release.program.path, built.join("synod"))?;
    let tag = format!("synod:{}", release.program.version);
    let mut build = buildah();
    build.args(["build", "--isolation", "chroot", "--pull-never", "--tag", &tag]);
    build.args(["--build-context", "build=stage"]);
    build.args(["--build-context", &format!("{BASE}=container-image://localhost/base")]);
    run(build.arg("--file").arg(release.root.join("deploy/Containerfile")).arg("stage"))?;

    let name = format!("{}.oci.tar", release.program.stem());
    let destination = format!("oci-archive:{}:{tag}", release.out.join(&name).display());
    run(buildah().args(["push", "--quiet", &tag, &destination]))?;

    // Without root, the layers belong to subordinate users, whose files only buildah can remove.
    output(buildah().args(["rmi", "--all", "--force"]))?;
    Ok(name)
}
