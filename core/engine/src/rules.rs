//! Named safety rules, which tests and the lab can disable.

/// Enables every rule. Zero-sized, so the compiler removes the checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Sound;

/// Disables a set of rules chosen at run time. The default disables none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Without(u64);

impl Without {
    /// Disables the rules named in `missing`. `names` is the protocol's list of rules.
    ///
    /// # Errors
    /// [`UnknownRule`] if `names` has no such rule.
    pub fn named<'a>(names: &[&str], missing: &[&'a str]) -> Result<Self, UnknownRule<'a>> {
        missing.iter().try_fold(Self(0), |set, name| {
            let bit = names.iter().position(|known| known == name).ok_or(UnknownRule(name))?;
            Ok(Self(set.0 | 1 << bit))
        })
    }

    /// Whether the rule at this index of its protocol's list is disabled.
    pub const fn lacks(self, number: usize) -> bool {
        self.0 >> number & 1 == 1
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no rule called {0:?}")]
pub struct UnknownRule<'a>(pub &'a str);

/// Declares the safety rules of a protocol as a trait that [`Sound`] and [`Without`] implement.
/// Also declares `RULES`, the rules' names, and `MEANINGS`, their doc comments. Each rule holds by
/// default, so a new rule breaks no other implementation.
///
/// ```
/// synod_engine::rules! {
///     /// The rules that the election depends on.
///     pub trait Rules {
///         /// A vote is durable before it is sent.
///         fn vote_is_durable;
///         /// One vote per term.
///         fn one_vote_per_term;
///     }
/// }
/// use synod_engine::{Sound, Without};
/// assert!(Sound.one_vote_per_term());
/// let broken = Without::named(RULES, &["one_vote_per_term"]).unwrap();
/// assert!(broken.vote_is_durable() && !broken.one_vote_per_term());
/// assert_eq!(MEANINGS[1].trim(), "One vote per term.");
/// ```
#[macro_export]
macro_rules! rules {
    ($(#[$doc:meta])* $vis:vis trait $Rules:ident { $($(#[doc = $meaning:literal])+ fn $rule:ident;)+ }) => {
        $(#[$doc])*
        $vis trait $Rules: Copy + core::fmt::Debug + core::hash::Hash + Send + Sync + 'static {
            $($(#[doc = $meaning])+ #[inline] fn $rule(self) -> bool { true })+
        }

        /// The names of the rules, in the order of their numbers.
        $vis const RULES: &[&str] = &[$(stringify!($rule)),+];

        /// The description of each rule, in the order of `RULES`.
        $vis const MEANINGS: &[&str] = &[$(concat!($($meaning),+)),+];

        impl $Rules for $crate::Sound {}

        impl $Rules for $crate::Without {
            $(#[inline] fn $rule(self) -> bool { !self.lacks(number::$rule as usize) })+
        }

        mod number {
            #[allow(non_camel_case_types, clippy::enum_variant_names)]
            enum Number { $($rule),+ }
            $(#[allow(non_upper_case_globals)] pub(super) const $rule: u8 = Number::$rule as u8;)+
        }
    };
}
