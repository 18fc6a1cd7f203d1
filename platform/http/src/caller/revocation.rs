//! Ends work that outlives the check of its permissions: waiting requests, streamed responses and
//! upgraded connections.
//!
//! The caller of a request records each permission that [`Caller::may`] grants. [`Revoked`] repeats
//! those checks when the rights change, so a route states its permissions only once.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use synod_io::sync::lock;
use synod_rights::{Kind, Names, Need};

use super::{Caller, Denial};

/// The permissions on which one request relies.
#[derive(Default)]
pub(super) struct Grants {
    needs: Vec<OwnedNeed>,
    is_complete: bool,
}

impl Grants {
    pub(super) fn record(&mut self, Need { kind, service, names }: Need<'_>) {
        if self.is_complete {
            return;
        }
        let names = match names {
            Names::All => OwnedNames::All,
            Names::Any => OwnedNames::Any,
            Names::One(name) => OwnedNames::One(name.into()),
            Names::Range(start, end) => OwnedNames::Range(start.into(), end.map(Vec::from)),
        };
        self.needs.push(OwnedNeed { kind, service: service.into(), names });
    }
}

struct OwnedNeed {
    kind: Kind,
    service: String,
    names: OwnedNames,
}

enum OwnedNames {
    All,
    Any,
    One(Vec<u8>),
    Range(Vec<u8>, Option<Vec<u8>>),
}

impl OwnedNeed {
    fn as_need(&self) -> Need<'_> {
        let names = match &self.names {
            OwnedNames::All => Names::All,
            OwnedNames::Any => Names::Any,
            OwnedNames::One(name) => Names::One(name),
            OwnedNames::Range(start, end) => Names::Range(start, end.as_deref()),
        };
        self.kind.on(&self.service, names)
    }
}

impl Caller {
    /// This caller for one request. It and its clones record the permissions that
    /// [`may`](Self::may) grants, for [`revoked`](Self::revoked). HTTP routes get such a caller.
    pub fn for_request(self) -> Self {
        Self { grants: self.can_change().then(Arc::default), ..self }
    }

    /// Records no further permissions. An upgraded connection checks any number of requests, and
    /// does not rely on those that it has answered.
    pub(crate) fn stop_recording(&self) {
        if let Some(grants) = &self.grants {
            lock(grants).is_complete = true;
        }
    }

    /// Waits until the caller's user or credential ends, or a permission that was
    /// [recorded](Self::for_request). The denial leaves a line in the audit log.
    pub fn revoked(&self) -> impl Future<Output = Denial> + Send + Unpin + use<> {
        let mut caller = self.clone();
        let grants = caller.grants.take();
        Revoked { caller, grants, has_changed: false, change: None }
    }
}

struct Revoked {
    caller: Caller,
    grants: Option<Arc<Mutex<Grants>>>,
    /// Stays set, because the route's copy of the caller may still grant by the old rights.
    has_changed: bool,
    change: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Revoked {
    fn check(&self) -> Result<(), Denial> {
        if !self.caller.is_valid() {
            return Err(self.caller.deny(self.caller.why_invalid()));
        }
        let Some(grants) = &self.grants else { return Ok(()) };
        lock(grants).needs.iter().try_for_each(|need| self.caller.may(need.as_need()))
    }
}

impl Future for Revoked {
    type Output = Denial;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Denial> {
        let this = self.get_mut();
        loop {
            // Every poll reads the rights and the clock. `change` only wakes the task, and may be
            // late in a busy one.
            this.has_changed |= this.caller.refresh();
            if this.has_changed
                && let Err(denial) = this.check()
            {
                return Poll::Ready(denial);
            }

            let change = this.change.get_or_insert_with(|| {
                let mut caller = this.caller.clone();
                Box::pin(async move { caller.changed().await })
            });
            ready!(change.as_mut().poll(context));
            this.change = None;
        }
    }
}
