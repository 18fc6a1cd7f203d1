//! The routes, ports and work that other protocols register with the node's HTTP server.

use std::sync::{Arc, Mutex, Weak};

use synod_io::sync::lock;

use crate::{AnnouncedPort, SharedRoutes};

/// Routes and work count only while their front end keeps them. Front ends refer to the server, so
/// a strong reference would keep both alive.
#[derive(Default)]
pub(crate) struct FrontEnds {
    routes: Mutex<Vec<Weak<dyn SharedRoutes>>>,
    /// The ports of front ends that show no service of their own.
    ports: Mutex<Vec<AnnouncedPort>>,
    /// The descriptions of the work that front ends have begun at the start.
    work: Mutex<Vec<Weak<str>>>,
}

impl FrontEnds {
    pub(crate) fn share_routes(&self, routes: &Arc<dyn SharedRoutes>) {
        lock(&self.routes).push(Arc::downgrade(routes));
    }

    pub(crate) fn routes(&self) -> Vec<Arc<dyn SharedRoutes>> {
        lock(&self.routes).iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn announce(&self, port: AnnouncedPort) {
        lock(&self.ports).push(port);
    }

    pub(crate) fn ports(&self) -> Vec<AnnouncedPort> {
        lock(&self.ports).clone()
    }

    /// The work ends when the result is dropped.
    pub(crate) fn begin_work(&self, description: &str) -> Arc<str> {
        let work = Arc::from(description);
        lock(&self.work).push(Arc::downgrade(&work));
        work
    }

    pub(crate) fn unfinished_work(&self) -> Option<String> {
        lock(&self.work).iter().find_map(Weak::upgrade).map(|work| work.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_work_is_shown_until_it_is_dropped() {
        let front_ends = FrontEnds::default();
        for work in ["import", "index"].map(|description| front_ends.begin_work(description)) {
            assert_eq!(front_ends.unfinished_work().as_deref(), Some(&*work));
        }
        assert_eq!(front_ends.unfinished_work(), None);
    }
}
