//! The source of numbers and names.

use std::fmt::{self, Debug, Write};
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use synod_engine::Random;

/// Number of recent numbers that are kept for reuse as ids.
const SEEN_NUMBERS: usize = 24;
/// Bytes of a response in which numbers are looked for, and of a command in a trace.
const SHOWN_BYTES: usize = 600;

/// Draws mostly small numbers, ids from earlier responses and a few names, so that commands succeed
/// and collide. Now and then it draws an extreme instead.
#[derive(Debug)]
pub struct Extremes {
    random: Random,
    words: Vec<String>,
    seen: Vec<u64>,
    /// One argument in so many is extreme. Runs with few extremes reach deeper states.
    rarity: u64,
    is_traced: bool,
    pub(crate) commands: u64,
}

impl Extremes {
    pub(crate) fn new(seed: u64, words: &[&str], is_traced: bool) -> Self {
        Self {
            random: Random::new(seed),
            words: words.iter().map(ToString::to_string).collect(),
            seen: vec![1],
            rarity: [3, 8, 30][(seed % 3) as usize],
            is_traced,
            commands: 0,
        }
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.random.below(bound)
    }

    /// True once in `count` calls.
    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// Whether the next argument should be an extreme one.
    pub fn is_extreme(&mut self) -> bool {
        self.one_in(self.rarity)
    }

    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    /// Up to three results of `draw`.
    pub fn some<T>(&mut self, mut draw: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.below(4)).map(|_| draw(self)).collect()
    }

    /// A number of `bits` bits. Read as signed, the extremes include -1, the minimum and the maximum.
    pub(crate) fn number(&mut self, bits: u32) -> u64 {
        let max = u64::MAX >> (u64::BITS - bits);
        if self.is_extreme() {
            // Some are just small enough to survive a change of units.
            let near =
                [max, max, max, max / 2, max / 2 + 1, max / 4, max / 1_000, max >> (bits / 2), 0];
            let near = self.pick(&near);
            return near.wrapping_add_signed(self.pick(&[0, 0, 0, -1, 1])) & max;
        }
        let recent = self.below(self.seen.len() as u64) as usize;
        max & match self.below(8) {
            0..3 => self.seen[recent],
            3 => self.pick(&[10, 100, 1_000, 60_000]),
            _ => self.below(4),
        }
    }

    /// One of the words, or an empty, long or unusual text.
    pub fn text(&mut self) -> String {
        if !self.is_extreme() && !self.words.is_empty() {
            let position = self.below(self.words.len() as u64) as usize;
            return self.words[position].clone();
        }
        let unit = self.pick(&["x", "é", "\0", "/", "/x", ".", "\u{10ffff}", "%", "9"]);
        unit.repeat(self.pick(&[0, 0, 1, 2, 64, 255, 256, 5_000]))
    }

    /// Like [`text`](Self::text), and not always UTF-8.
    pub fn bytes(&mut self) -> Bytes {
        match self.is_extreme() && self.one_in(3) {
            true => vec![0xff; self.pick(&[1, 2, 300])].into(),
            false => self.text().into(),
        }
    }

    /// A value of any type, by the structure that its `Deserialize` asks for.
    ///
    /// # Panics
    /// If the type refuses a thousand values in a row.
    pub fn value<T: DeserializeOwned>(&mut self) -> T {
        let value = (0..1_000).find_map(|_| crate::typed::draw(self));
        value.unwrap_or_else(|| panic!("no value of {}", std::any::type_name::<T>()))
    }

    /// A time to wait: mostly moments, sometimes days.
    pub fn pause(&mut self) -> Duration {
        Duration::from_millis(self.pick(&[
            0,
            1,
            100,
            100,
            1_000,
            4_000,
            20_000,
            700_000,
            100_000_000,
        ]))
    }

    /// Counts a command that is about to be sent, and prints it in a trace.
    pub fn sending(&mut self, command: &dyn Debug) {
        self.commands += 1;
        if self.is_traced {
            println!("> {}", shown(command));
        }
    }

    /// Keeps the numbers in `response`, to use them as ids that later become stale.
    pub fn received(&mut self, response: &dyn Debug) {
        let text = shown(response);
        if self.is_traced {
            println!("< {text}");
        }
        let numbers = text.split(|letter: char| !letter.is_ascii_digit()).flat_map(str::parse);
        for number in numbers.take(SEEN_NUMBERS / 4) {
            self.seen.retain(|seen| *seen != number);
            self.seen.push(number);
        }
        self.seen.drain(..self.seen.len().saturating_sub(SEEN_NUMBERS));
    }
}

/// The start of a value's `Debug` text.
fn shown(value: &dyn Debug) -> String {
    struct Start(String);
    impl Write for Start {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.extend(text.chars().take(SHOWN_BYTES / 8));
            if self.0.len() < SHOWN_BYTES { Ok(()) } else { Err(fmt::Error) }
        }
    }

    let mut start = Start(String::new());
    // The error only ends the formatting.
    write!(start, "{value:?}").ok();
    start.0
}
