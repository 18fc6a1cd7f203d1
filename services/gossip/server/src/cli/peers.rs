//! The file in which a member remembers its peers across restarts: one `IP:PORT` per line.

use std::fs::File;
use std::io::{self, Read};
use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use crate::Member;
use synod_cli::exit::{Failure, Result};
use synod_error::{ErrorMessage, bail};
use synod_io::file::write_durably;

/// Maximum number of addresses that are saved. One that answers is enough to rejoin.
const MAX_PEERS: usize = 32;
const MAX_FILE_BYTES: u64 = 64 << 10;

pub(crate) struct PeersFile {
    path: PathBuf,
    /// The addresses in the file.
    pub(crate) saved: Vec<SocketAddr>,
    is_failing: bool,
}

impl PeersFile {
    /// Reads the file, or creates it if it is missing.
    pub(crate) fn open(path: &Path, bind: IpAddr) -> Result<Self> {
        let refuse = |why: String| {
            let path = path.display();
            Failure::usage(format!(
                "the peers file {path} cannot be used: {why}; nothing was started"
            ))
        };
        let mut text = String::new();
        match File::open(path) {
            Ok(file) => file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text).map(drop),
            Err(error) if error.kind() == io::ErrorKind::NotFound => write_durably(path, b""),
            Err(error) => Err(error),
        }
        .map_err(|error| refuse(error.to_string()))?;
        let damaged = |why| refuse(format!("{why}; if it is damaged, delete it"));
        Ok(Self {
            path: path.into(),
            saved: parse(&text, bind).map_err(damaged)?,
            is_failing: false,
        })
    }

    /// Saves the best of `peers`, and then of the peers of the earlier run, if that changes the file.
    pub(crate) async fn save(&mut self, mut peers: Vec<Member>, earlier: &[SocketAddr]) {
        // Members that left are kept last, because after a shutdown of the whole group all have left.
        peers.sort_by_key(|peer| !peer.health.is_live());
        let mut addresses = Vec::new();
        for address in peers.iter().map(|peer| peer.address).chain(earlier.iter().copied()) {
            if addresses.len() < MAX_PEERS && !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses.sort();
        if addresses == self.saved {
            return;
        }

        // A member that waited for a slow disk would be declared dead.
        let text: String = addresses.iter().map(|address| format!("{address}\n")).collect();
        let path = self.path.clone();
        let write = tokio::task::spawn_blocking(move || write_durably(&path, text.as_bytes()));
        let result = write.await.unwrap_or_else(|error| Err(error.into()));
        let was_failing = mem::replace(&mut self.is_failing, result.is_err());
        match result {
            Ok(()) => self.saved = addresses,
            Err(_) if was_failing => {}
            Err(error) => {
                tracing::warn!("{} cannot be written: {error}; still trying", self.path.display());
            }
        }
    }
}

/// A file with other contents is refused, because it would be overwritten.
fn parse(text: &str, bind: IpAddr) -> std::result::Result<Vec<SocketAddr>, ErrorMessage> {
    if text.len() as u64 > MAX_FILE_BYTES {
        bail!("it has more than {MAX_FILE_BYTES} bytes");
    }
    let mut addresses = Vec::new();
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim)) {
        match line.parse::<SocketAddr>() {
            Ok(address) if address.is_ipv4() == bind.is_ipv4() => addresses.push(address),
            Ok(_) => bail!("line {number} is not in the family of --bind {bind}"),
            Err(_) if line.is_empty() => {}
            Err(_) => bail!("line {number} is not of the form IP:PORT"),
        }
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_are_accepted() {
        let parse = |text| parse(text, [10, 0, 0, 1].into());
        assert_eq!(parse("\u{feff}10.0.0.2:1\r\n\r\n 10.0.0.3:1").unwrap().len(), 2);
        assert!(parse("10.0.0.2:1\nroot:x:0").unwrap_err().to_string().starts_with("line 2"));
        assert!(parse("[::1]:1").unwrap_err().to_string().contains("family"));
    }
}
