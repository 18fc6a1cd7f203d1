//! A test that passes by compiling: released types keep the shapes that programs rely on.
//!
//! It covers the crates that earlier manuals told users to build on, and the types that those
//! expose. Every struct with only public fields is destructured and built again, every exhaustive
//! enum is matched, and every trait is implemented with its required items alone.
//!
//! An error here means that a change breaks programs. Do not edit the tables: give the new method a
//! default, or put the new field or variant into a new type.

#![cfg(test)]
#![allow(dead_code, deprecated, reason = "the code is only compiled, and names old items too")]
#![allow(clippy::init_numbered_fields, reason = "one syntax covers named and numbered fields")]

/// Lists the types of a crate, with their variants and the names or positions of their fields.
macro_rules! shapes {
    ($package:ident: $($kind:ident $type:path { $($parts:tt)* })*) => {$(
        const _: () = {
            use $package::*;
            type Checked = $type;
            shapes!(@$kind $($parts)*);
        };
    )*};
    (@struct $($field:tt)*) => {
        fn rebuild(value: &Checked) -> Checked {
            let Checked { $($field: _),* } = value;
            Checked { $($field: crate::any()),* }
        }
    };
    (@enum $($variant:ident $({ $($field:tt)* })?)*) => {
        fn exhaust(value: &Checked) {
            match *value {
                $(Checked::$variant { $($($field: _),*)? } => {})*
            }
        }
    };
}

fn any<T>() -> T {
    unreachable!()
}

mod foundations;
mod protocols;
mod rules;
mod services;
mod traits;
