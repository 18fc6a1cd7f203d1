//! Reads consecutive batches of the feed as one. A store with few writers publishes each event
//! alone, and a reader that took them one at a time would never catch up with many watches.

use synod_kv_core::message::{Event, Revision};
use synod_kv_server::{Batch, Compacted, Feed};

/// Size at which no further batch is added.
const FULL_BYTES: usize = 256 << 10;

/// The events of whole revisions.
pub(super) struct Events {
    batches: Vec<Batch>,
    /// The revision up to which the events are complete.
    pub(super) through: Revision,
}

impl Events {
    /// Reads some revisions after `after`, and none beyond `last`, which the feed must have reached.
    pub(super) fn read(feed: &Feed, after: Revision, last: Revision) -> Result<Self, Compacted> {
        let (mut batches, mut through, mut bytes) = (Vec::new(), after, 0);
        while through < last && bytes < FULL_BYTES {
            let batch = feed.read(through)?;
            assert!(batch.through() > through, "the feed has reached the last revision");
            through = batch.through().min(last);
            if through < last {
                bytes += batch.events().map(Event::size_bytes).sum::<usize>();
            }
            batches.push(batch);
        }
        Ok(Self { batches, through })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Event> + Clone + Send {
        let events = self.batches.iter().flat_map(Batch::events);
        events.take_while(|event| event.revision() <= self.through)
    }
}
