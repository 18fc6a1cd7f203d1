//! Keyspace notifications, with the letters of Redis's `notify-keyspace-events`.

use std::fmt;

use crate::keyspace::Keyspace;

/// The classes of events, and then the two kinds of channels. `A` stands for the first ten.
const LETTERS: &[u8; 14] = b"g$lshzxetdnKEm";
const ALL: u16 = (1 << 10) - 1;

fn bit(letter: u8) -> u16 {
    LETTERS.iter().position(|known| *known == letter).map_or(0, |position| 1 << position)
}

/// The events that are published.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventClasses(u16);

impl EventClasses {
    /// Reads the value of `notify-keyspace-events`. `None` if a letter is unknown.
    pub fn parse(letters: &[u8]) -> Option<Self> {
        let bits = letters.iter().map(|letter| if *letter == b'A' { ALL } else { bit(*letter) });
        bits.map(|bits| (bits != 0).then_some(bits))
            .try_fold(Self(0), |all, bits| Some(Self(all.0 | bits?)))
    }

    #[inline]
    pub(crate) fn is_on(self) -> bool {
        self.0 != 0
    }

    fn has(self, letter: u8) -> bool {
        self.0 & bit(letter) != 0
    }
}

impl fmt::Display for EventClasses {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letters: &[u8] = if self.0 & ALL == ALL { b"AnKEm" } else { LETTERS };
        let set = letters.iter().filter(|letter| **letter == b'A' || self.has(**letter));
        formatter.write_str(&String::from_iter(set.map(|letter| char::from(*letter))))
    }
}

impl Keyspace {
    /// Chooses the events that are kept for [`take_events`](Self::take_events).
    pub fn set_event_classes(&mut self, classes: EventClasses) {
        self.event_classes = classes;
    }

    /// Whether a read of a missing key is an event.
    pub fn reports_misses(&self) -> bool {
        self.event_classes.is_on() && self.event_classes.has(b'm')
    }

    /// Notes that the event `name`, of the class with the letter `class`, has happened to `key`.
    #[inline]
    pub fn notify(&self, class: u8, name: &'static str, key: &[u8]) {
        if self.event_classes.is_on() && self.event_classes.has(class) {
            self.events.borrow_mut().push((name, key.to_vec()));
        }
    }

    /// Passes the channel and the message of each event since the last call to `publish`.
    #[inline]
    pub fn take_events(&mut self, database: u8, mut publish: impl FnMut(&[u8], &[u8])) {
        for (name, key) in self.events.get_mut().drain(..) {
            if self.event_classes.has(b'K') {
                let channel = [format!("__keyspace@{database}__:").as_bytes(), &key].concat();
                publish(&channel, name.as_bytes());
            }
            if self.event_classes.has(b'E') {
                publish(format!("__keyevent@{database}__:{name}").as_bytes(), &key);
            }
        }
    }
}
