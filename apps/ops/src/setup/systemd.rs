//! Runs a machine's process through the shipped unit, as the user `synod`.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown};
use std::path::Path;
use std::process::Command;

use nix::unistd::User;
use rustix::process::geteuid;
use synod_cli::exit::Result;
use synod_cluster::discovery::SYSTEM_HOME;
use synod_io::file::write_durably;
use synod_io::process::own_program;

use super::home::{Home, WORKER_FILE};
use super::launch::Process;
use super::{failed, refused, runners};

const UNIT: &str = include_str!("../../synod.service");
const PROGRAM_IN_UNIT: &str = "/usr/local/bin/synod";
const USER: &str = "synod";
/// The folders of units: the administrator's, and those of packages.
pub(super) const UNIT_FOLDERS: [&str; 3] =
    ["/etc/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];

/// Whether systemd runs the machine (sd_booted(3)), and the unit would find this configuration.
pub(super) fn is_usable(home: &Home) -> bool {
    geteuid().is_root()
        && home.dir == Path::new(SYSTEM_HOME)
        && Path::new("/run/systemd/system").is_dir()
}

pub(super) fn has_unit(name: &str) -> bool {
    UNIT_FOLDERS.iter().any(|folder| Path::new(folder).join(format!("{name}.service")).exists())
}

/// Refuses a program that the unit's user could not start, such as one in root's home.
pub(super) fn check_program() -> Result<()> {
    let program = own_program().map_err(failed)?;
    let is_open = |path: &Path| path.metadata().is_ok_and(|own| own.mode() & 0o001 != 0);
    let is_plain =
        program.to_str().is_some_and(|path| !path.contains([' ', '"', '\'', '\\', '%', '$']));
    if is_plain && program.ancestors().all(is_open) {
        return Ok(());
    }
    let program = program.display();
    Err(refused(format!(
        "systemd cannot run {program} as the user {USER}; copy it to {PROGRAM_IN_UNIT}, or add --detach"
    )))
}

pub(super) fn start(home: &Home, process: &Process<'_>) -> Result<()> {
    let find = || User::from_name(USER).map_err(failed);
    if find()?.is_none() {
        let flags =
            ["--system", "--user-group", "--no-create-home", "--shell", "/usr/sbin/nologin"];
        run(Command::new("useradd").args(flags).args(["--home-dir", "/var/lib/synod", USER]))?;
    }
    let user = find()?.ok_or_else(|| failed(format!("there is no user {USER}")))?;
    let prepared = give_files(home, process, &user).and_then(|()| write_unit(home, process));
    prepared.map_err(|error| failed(format!("cannot prepare the files for systemd: {error}")))?;

    runners::start(home, process)?;
    run(Command::new("systemctl").arg("daemon-reload"))?;
    run(Command::new("systemctl").args(["enable", "--now", "synod"]))
}

pub(super) fn run(command: &mut Command) -> Result<()> {
    let output =
        command.output().map_err(|error| failed(format!("cannot run {command:?}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&output.stderr);
    Err(failed(format!("{command:?} has failed: {}", why.trim())))
}

fn give_files(home: &Home, process: &Process<'_>, user: &User) -> io::Result<()> {
    // The process reads its configuration, and only root changes it.
    let file = if home.is_worker() { home.dir.join(WORKER_FILE) } else { home.node_file() };
    chown(&file, None, Some(user.gid.as_raw()))?;
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640))?;

    fs::create_dir_all(process.data)?;
    [&home.folder.0, process.data].into_iter().try_for_each(|dir| give(dir, user))?;

    // A disk may hold other files, so only its folder changes hands.
    process
        .disks
        .iter()
        .try_for_each(|disk| chown(disk, Some(user.uid.as_raw()), Some(user.gid.as_raw())))
}

/// Gives the user a folder of root with all its contents. One that the user has already may hold links
/// that she has put there, and is left alone.
fn give(path: &Path, user: &User) -> io::Result<()> {
    let own = path.symlink_metadata()?;
    if own.uid() != 0 || path.ends_with("lost+found") {
        return Ok(());
    }
    if own.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| give(&entry?.path(), user))?;
    }
    lchown(path, Some(user.uid.as_raw()), Some(user.gid.as_raw()))
}

/// Gives a rewritten file the owner and the mode of its predecessor.
pub(super) fn copy_owner(old: &Metadata, path: &Path) -> io::Result<()> {
    chown(path, Some(old.uid()), Some(old.gid()))?;
    fs::set_permissions(path, old.permissions())
}

/// Writes a unit, unless a package or the administrator has.
pub(super) fn install_unit(name: &str, text: &str) -> io::Result<()> {
    if has_unit(name) {
        return Ok(());
    }
    let folder = Path::new(UNIT_FOLDERS[0]);
    fs::create_dir_all(folder)?;
    let text = text.replace(PROGRAM_IN_UNIT, &own_program()?.display().to_string());
    write_durably(&folder.join(format!("{name}.service")), text.as_bytes())
}

fn write_unit(home: &Home, process: &Process<'_>) -> io::Result<()> {
    let program = own_program()?.display().to_string();
    let folder = Path::new(UNIT_FOLDERS[0]);
    install_unit("synod", UNIT)?;

    // A machine that was a worker may join again as a member.
    let drop_in = folder.join("synod.service.d/worker.conf");
    if !home.is_worker() {
        return if drop_in.exists() { fs::remove_file(drop_in) } else { Ok(()) };
    }
    fs::create_dir_all(folder.join("synod.service.d"))?;
    let text = format!(
        "[Service]\nType=exec\nExecStart=\nExecStart={program} {}\n",
        process.arguments.join(" ")
    );
    write_durably(&drop_in, text.as_bytes())
}
