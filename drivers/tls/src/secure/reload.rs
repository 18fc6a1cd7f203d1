//! Takes changed files into use, each as soon as it is valid.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;

use super::config::Configs;
use super::error::Error;
use super::screen::Screen;
use super::texts::Texts;
use super::{Shared, Source, Tls, Usage, der};
use crate::{Files, Policy};

/// Interval between checks of open connections for expired certificates.
const RECHECK: Duration = Duration::from_secs(600);

pub(super) struct Current {
    pub(super) configs: Arc<Configs>,
    /// The file contents from which `configs` was built.
    used: Texts,
    /// The file contents last read, whether valid or not.
    read: Texts,
    /// The reason why `read` is not all in use.
    rejection: Option<Error>,
    /// The authorities that the program has given in place of their file.
    authorities: Option<Vec<u8>>,
    pub(super) read_at: Instant,
    checked_at: Instant,
}

impl Current {
    pub(super) fn new(configs: Configs, texts: Texts) -> Self {
        Self {
            configs: Arc::new(configs),
            used: texts.clone(),
            read: texts,
            rejection: None,
            authorities: None,
            read_at: Instant::now(),
            checked_at: Instant::now(),
        }
    }
}

pub(super) fn load(files: &Files, source: Option<&Source>, policy: &Policy) -> Texts {
    source.map_or_else(|| Texts::read(files, policy), |source| Texts::in_memory(source()))
}

impl Shared {
    /// Takes the roster and the revocations from `texts`, whatever is wrong with the other files.
    pub(super) fn update_screen(&self, texts: &Texts) {
        if let Some(ca) = texts.ca.as_ref().ok().filter(|ca| Screen::is_roster(ca)) {
            self.screen.read_roster(ca);
        }

        // rustls reads only the first list of each issuer, and an older file would undo revocations.
        // The command lines of other systems keep the behaviour of those systems.
        if let (Usage::Node, Ok(text)) = (self.usage, &texts.revoked) {
            let lists = CertificateRevocationListDer::pem_slice_iter(text).flatten();
            let ids = Vec::from_iter(lists.filter_map(|list| der::revoked_ids(&list)).flatten());
            self.screen.revoke(ids);
        }
    }

    /// Takes `texts` into use if they are valid.
    fn adopt(&self, current: &mut Current, texts: Texts) -> Result<(), Error> {
        let configs = Configs::of(&self.files, &texts, (self.usage, &self.policy), &self.screen)?;
        if texts.ca.as_ref().is_ok_and(|ca| !Screen::is_roster(ca)) {
            self.screen.read_roster(&[]);
        }
        current.configs = Arc::new(configs);
        current.used = texts;
        Ok(())
    }

    /// Adopts the texts last read, or else their valid parts. Returns whether anything was adopted.
    fn adopt_valid(&self, current: &mut Current) -> bool {
        current.rejection = None;
        if current.read == current.used {
            return false;
        }
        current.rejection = self.adopt(current, current.read.clone()).err();
        if current.rejection.is_none() {
            return true;
        }

        let mut has_adopted = false;
        for take in Texts::PARTS {
            let mut texts = current.used.clone();
            take(&mut texts, &current.read);
            let is_untried = texts != current.used && texts != current.read;
            has_adopted |= is_untried && self.adopt(current, texts).is_ok();
        }
        has_adopted
    }
}

impl Tls {
    /// Reloads the files. Returns `None` if there is nothing new. A file that cannot be used leaves its
    /// old contents in use, and is tried again at each call, because a certificate may become valid.
    ///
    /// A node calls this every second, which ends connections whose certificates are no longer valid.
    pub fn refresh(&self) -> Option<io::Result<()>> {
        let shared = &*self.0;
        let mut texts = load(&shared.files, shared.source.as_ref(), &shared.policy);
        let mut current = self.current();
        current.read_at = Instant::now();
        if let Some(authorities) = &current.authorities {
            texts.ca = Ok(authorities.clone());
        }

        let has_changed = texts != current.read;
        if has_changed {
            shared.update_screen(&texts);
            current.read = texts;
        }
        let is_news = shared.adopt_valid(&mut current) || has_changed;
        if is_news || current.checked_at.elapsed() > RECHECK {
            current.checked_at = Instant::now();
            shared.generation.fetch_add(1, Ordering::Release);
        }
        is_news.then(|| current.rejection.clone().map_or(Ok(()), |error| Err(error.into())))
    }

    /// The reason why a file is not in use as it is now.
    pub fn rejection(&self) -> Option<io::Error> {
        self.current().rejection.clone().map(Into::into)
    }

    /// Uses this text in place of the file of authorities, so that a full disk cannot delay a
    /// revocation. Also reloads the other files.
    pub fn trust(&self, authorities: String) {
        self.current().authorities = Some(authorities.into());
        self.refresh();
    }
}
