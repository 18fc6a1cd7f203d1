//! Limits the requests to services that are in flight.

use std::sync::{Arc, Mutex};

use axum::http::StatusCode;
use axum::response::Response;
use synod_io::sync::lock;

use crate::{ConnectionSlots, refuse};

/// All services together use at most seven eighths of the slots, and a busy one three quarters.
pub(crate) struct RequestLimit {
    slots: Arc<ConnectionSlots>,
    /// The name of each service. Each request in flight has a clone of it.
    services: Mutex<Vec<Arc<str>>>,
}

impl RequestLimit {
    pub(crate) fn new(slots: Arc<ConnectionSlots>) -> Self {
        Self { slots, services: Mutex::default() }
    }

    /// Counts a request to `service` until the result is dropped.
    pub(crate) fn admit(&self, service: &str) -> Option<Arc<str>> {
        let capacity = self.slots.capacity();
        let mut services = lock(&self.services);
        let position = services.iter().position(|name| **name == *service).unwrap_or_else(|| {
            services.push(service.into());
            services.len() - 1
        });

        // A quarter of the slots is kept for probes. Services with few requests may use half of that,
        // so that the waiting requests of one service do not lock out the others.
        let count = |name| Arc::strong_count(name) - 1;
        let own = &services[position];
        let kept = if count(own) < capacity / 32 { capacity / 8 } else { capacity / 4 };
        (services.iter().map(count).sum::<usize>() < capacity - kept).then(|| own.clone())
    }

    pub(crate) fn refuse(&self) -> Response {
        self.slots.refused.inc();
        let why = "too many requests are in flight (max_http_connections); nothing was changed; try again";
        refuse(StatusCode::SERVICE_UNAVAILABLE, why)
    }

    #[cfg(test)]
    pub(crate) fn in_flight(&self) -> usize {
        lock(&self.services).iter().map(|name| Arc::strong_count(name) - 1).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use super::*;
    use crate::SlotLimits;

    #[test]
    fn a_busy_service_leaves_room_for_other_services_and_for_probes() {
        let limits = SlotLimits { max: 64, min_rest_ms: 0, patience_ms: 0, silence_ms: 0 };
        let limit = RequestLimit::new(ConnectionSlots::new(limits));
        let fill = |service| Vec::from_iter(from_fn(|| limit.admit(service)));
        let admitted = ["a", "b", "c", "d", "e", "f"].map(fill);
        assert_eq!(admitted.each_ref().map(Vec::len), [48, 2, 2, 2, 2, 0]);
        drop(admitted);
        assert_eq!(limit.in_flight(), 0);
    }
}
