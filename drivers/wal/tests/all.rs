//! All tests of the log on disk, in one program: [`faulty`] is a disk that fails.

mod crashes;
mod damage;
mod faulty;
mod files;
mod read_ahead;
mod reading;
mod salvage;
mod scrub;
mod space;
mod survey;
