//! The program as `mount.synod`, which mount(8) runs for a file system of the type `synod`.
//!
//! The arguments are `CLUSTER:/PATH DIRECTORY [-sfnv] [-o OPTIONS]`. The helper starts `synod fs mount`
//! in the background, and ends when that has mounted or failed.

use std::io::{self, BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use std::{env, fs, thread};

use synod_error::{ErrorMessage, bail};

/// The exit codes of mount(8) for a wrong call and for a failed mount.
const USAGE: u8 = 1;
const FAILURE: u8 = 32;
/// Time within which the kernel has failed a request to a dead mount.
const DEAD_TIMEOUT: Duration = Duration::from_secs(2);
/// Options that concern mount(8) alone, or that hold for every mount.
const IMPLIED: &[&str] = &[
    "defaults",
    "_netdev",
    "auto",
    "noauto",
    "nofail",
    "nouser",
    "rw",
    "soft",
    "async",
    "user",
    "users",
    "owner",
    "group",
    "nodev",
    "nosuid",
    "noatime",
    "nodiratime",
    // The kernel's default, which asks for no exact access times.
    "relatime",
];

/// A call of `synod fs mount`.
#[derive(PartialEq, Default, Debug)]
struct Call {
    source: String,
    directory: String,
    flags: Vec<String>,
    /// Variables, each with its value.
    variables: Vec<(&'static str, String)>,
    token_file: Option<String>,
    /// Whether to do all but the mounting.
    is_fake: bool,
}

pub(crate) fn intercept() -> Option<ExitCode> {
    let mut args = env::args_os();
    args.next().filter(|program| Path::new(program).ends_with("mount.synod"))?;
    let args: Result<Vec<String>, _> = args.map(std::ffi::OsString::into_string).collect();
    let call = args.map_err(|_| "an argument is not UTF-8".into()).and_then(|args| parse(&args));
    let (code, why) = match call.map(|call| mount(&call)) {
        Ok(Ok(true)) => return Some(ExitCode::SUCCESS),
        Ok(Ok(false)) => return Some(FAILURE.into()),
        Ok(Err(error)) => (FAILURE, error.to_string()),
        Err(why) => (USAGE, why.to_string()),
    };
    synod_cli::note!("mount.synod: {why}");
    Some(code.into())
}

fn parse(args: &[String]) -> Result<Call, ErrorMessage> {
    let usage = "the arguments are CLUSTER:/PATH DIRECTORY [-o OPTIONS], where CLUSTER is a cluster.toml or host:port,host:port";
    let [source, directory, rest @ ..] = args else { return Err(usage.into()) };
    let (cluster, root) = source.split_once(":/").ok_or(usage)?;
    let flags = vec![format!("--cluster={cluster}"), format!("--root=/{root}")];
    let mut call =
        Call { source: source.clone(), directory: directory.clone(), flags, ..Call::default() };

    let mut rest = rest.iter();
    while let Some(flag) = rest.next() {
        match flag.as_str() {
            "-o" => rest.next().ok_or(usage)?.split(',').try_for_each(|option| call.add(option))?,
            "-f" => call.is_fake = true,
            // There is no mtab, nothing more to print, and no option that is safe to overlook.
            "-n" | "-v" | "-s" => {}
            other => bail!("the flag {other} is not supported"),
        }
    }
    Ok(call)
}

impl Call {
    fn add(&mut self, option: &str) -> Result<(), ErrorMessage> {
        let as_flag = |name: &str| format!("--{}", name.replace('_', "-"));
        match option.split_once('=') {
            _ if IMPLIED.contains(&option) || option.starts_with("x-") => {}
            Some(("user" | "comment", _)) => {}
            // The last of these two counts, as in `user,exec`.
            None if option == "exec" || option == "noexec" => {
                self.flags.retain(|flag| flag != "--noexec");
                self.flags.extend((option == "noexec").then(|| as_flag(option)));
            }
            None if option == "ro" => self.flags.push("--read-only".into()),
            None if ["hard", "allow_other"].contains(&option) => self.flags.push(as_flag(option)),
            Some((name @ ("copies" | "cache_time" | "session_timeout" | "timeout_ms"), value)) => {
                self.flags.push(format!("{}={value}", as_flag(name)));
            }
            Some(("ca", file)) => self.variables.push(("SYNOD_CA", file.into())),
            Some(("cert", file)) => self.variables.push(("SYNOD_CERT", file.into())),
            Some(("key", file)) => self.variables.push(("SYNOD_KEY", file.into())),
            Some(("token_file", file)) => self.token_file = Some(file.into()),
            _ => {
                bail!("the option {option:?} is not supported; nothing was mounted");
            }
        }
        Ok(())
    }
}

/// Returns whether the directory is mounted. If not, the reason has been printed.
fn mount(call: &Call) -> io::Result<bool> {
    // `mount -a` may repeat a line that is mounted.
    if call.is_fake || mounted_source(call.directory.as_ref()) == Some(escape(&call.source)) {
        return Ok(true);
    }
    let mut command = Command::new(env::current_exe()?);
    command.arg0("synod").args(["fs", "mount"]).args(&call.flags);
    // mount(8) records `_netdev` under this source. If the kernel shows another, systemd takes the
    // mount for a local disk, and ends it before its writers.
    command.arg(format!("--source={}", call.source)).arg("--").arg(&call.directory);
    command.envs(call.variables.clone());
    if let Some(file) = &call.token_file {
        let token = fs::read(file).map_err(|error| io::Error::other(format!("{file}: {error}")))?;
        command.env("SYNOD_TOKEN", encoding_rs::UTF_8.decode(&token).0.trim());
    }

    // Under systemd the log goes to the journal. Any other reader would wait for the mount's end.
    let log =
        if env::var_os("JOURNAL_STREAM").is_some() { Stdio::inherit() } else { Stdio::piped() };
    // The mount must outlive the signals of the terminal.
    let mut child =
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).process_group(0).spawn()?;
    let output = child.stdout.take().expect("the output is piped");
    let is_mounted = BufReader::new(output).read_line(&mut String::new())? > 0;
    if let Some(mut messages) = child.stderr.take() {
        // A running mount keeps the pipe open, so the copy must end with what is there already.
        rustix::io::ioctl_fionbio(&messages, is_mounted)?;
        io::copy(&mut messages, &mut io::stderr()).ok();
    }
    if is_mounted { Ok(true) } else { child.wait().map(|_| false) }
}

/// The source of the live FUSE mount at `directory`, [escaped](escape).
pub(crate) fn mounted_source(directory: &Path) -> Option<String> {
    let place = format!(" {} fuse", escape(directory.canonicalize().ok()?.to_str()?));
    let mounts = fs::read("/proc/self/mounts").ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    let source = mounts.lines().rev().find_map(|line| Some(line.split_once(&place)?.0))?;
    (!is_dead(directory)).then(|| source.to_owned())
}

/// Whether the process of a mount was killed. Such a mount stays in the table.
fn is_dead(directory: &Path) -> bool {
    // A hard mount does not answer while its cluster is down, so another thread asks.
    let (sender, answer) = mpsc::channel();
    let directory = directory.to_owned();
    thread::spawn(move || sender.send(rustix::fs::statfs(&directory).err()).ok());
    answer.recv_timeout(DEAD_TIMEOUT) == Ok(Some(rustix::io::Errno::NOTCONN))
}

/// Writes a field as the table of mounts does.
fn escape(field: &str) -> String {
    field.replace('\\', "\\134").replace(' ', "\\040").replace('\t', "\\011")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(line: &str) -> Result<Call, ErrorMessage> {
        parse(&Vec::from_iter(line.split(' ').map(String::from)))
    }

    #[test]
    fn options_become_flags_and_variables_and_others_are_refused_by_name() {
        let line =
            "a:7301,[::1]:7301:/team/a:/b /mnt -n -o rw,_netdev,hard,cache_time=2s,ro,ca=/ca.pem";
        let Call { directory, flags, variables, .. } = call(line).unwrap();
        assert_eq!(directory, "/mnt");
        assert_eq!(
            flags.join(" "),
            "--cluster=a:7301,[::1]:7301 --root=/team/a:/b --hard --cache-time=2s --read-only"
        );
        assert_eq!(variables, [("SYNOD_CA", "/ca.pem".into())]);
        assert!(
            call("/etc/cluster.toml:/ /mnt -o suid").unwrap_err().to_string().contains("\"suid\"")
        );
        let last_flag = |line| call(line).unwrap().flags.pop().unwrap();
        assert_eq!(last_flag("a:1:/ /mnt -o relatime,user=ann,noexec"), "--noexec");
        assert_eq!(last_flag("a:1:/ /mnt -o noexec,user,exec"), "--root=/");
        assert!(call("a:7301 /mnt").unwrap_err().to_string().contains("CLUSTER:/PATH"));
    }
}
