//! Former names of public items, kept for programs that use them.

use alloc::string::String;

use synod_consensus::{Batch, Epoch, Index, Member, Scripted};
use synod_engine::{Narrative, NodeId, Scene};

use crate::{
    Bounds, CatchUp, FollowerReads, ForwardedIndexes, Histories, Part, Presence, TakeoverTarget,
    Words, narrate,
};

/// The former name of [`TakeoverTarget`].
#[deprecated(note = "renamed to `TakeoverTarget`")]
pub type Heir = TakeoverTarget;

/// The former name of [`ForwardedIndexes`].
#[deprecated(note = "renamed to `ForwardedIndexes`")]
pub type Places = ForwardedIndexes;

/// The former name of [`CatchUp`].
#[deprecated(note = "renamed to `CatchUp`")]
pub type Pursuit = CatchUp;

/// The former name of [`FollowerReads`].
#[deprecated(note = "renamed to `FollowerReads`")]
pub type Questions = FollowerReads;

/// The former name of [`narrate()`].
#[deprecated(note = "renamed to `narrate`")]
pub fn tell<E: Scripted>(
    scene: &Scene<'_, E>,
    narrative: &mut Narrative,
    words: &Words,
    stored: Index,
) {
    narrate(scene, narrative, words, stored);
}

impl Bounds {
    /// The former name of [`Self::set`].
    #[deprecated(note = "renamed to `set`")]
    pub fn turn(&mut self, name: &str, value: u64) -> bool {
        self.set(name, value)
    }
}

impl Histories {
    /// The former name of [`Self::delivered`].
    #[deprecated(note = "renamed to `delivered`")]
    pub fn told(&mut self, id: NodeId, batch: &Batch, epoch: Epoch) -> Result<(), String> {
        self.delivered(id, batch, epoch)
    }

    /// The former name of [`Self::delivered_to`].
    #[deprecated(note = "renamed to `delivered_to`")]
    pub fn told_to(&mut self, id: NodeId, index: Index) -> bool {
        self.delivered_to(id, index)
    }
}

impl Part {
    /// The former name of [`Self::is_this_incarnation`].
    #[deprecated(note = "renamed to `is_this_incarnation`")]
    pub fn is_this_life(&self, member: &Member) -> bool {
        self.is_this_incarnation(member)
    }
}

impl Presence {
    /// The former name of [`Self::record_response`].
    #[deprecated(note = "renamed to `record_response`")]
    pub fn hear(&mut self) {
        self.record_response();
    }

    /// The former name of [`Self::responded_since_check`].
    #[deprecated(note = "renamed to `responded_since_check`")]
    pub fn was_heard(&self) -> bool {
        self.responded_since_check()
    }

    /// The former name of [`Self::is_responsive`].
    #[deprecated(note = "renamed to `is_responsive`")]
    pub fn is_heard(&self) -> bool {
        self.is_responsive()
    }
}
