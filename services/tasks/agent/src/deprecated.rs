//! Former names, kept for programs written against earlier releases.

#![allow(missing_docs, reason = "the notes name the replacements")]

#[deprecated(note = "renamed to `Placement`")]
pub type Seat = crate::Placement;
