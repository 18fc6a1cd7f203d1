//! Descriptions of messages, and the macros that declare a message together with its description.

/// A protobuf message of the API.
pub trait Message: prost::Message + Default + 'static {
    fn schema() -> &'static Schema;
}

/// The request of a method.
pub trait Rpc: Message {
    const PATH: &'static str;
    type Response: Message;
}

#[derive(Debug)]
pub struct Schema {
    pub(super) fields: &'static [Field],
    pub(super) variants: &'static [Field],
}

impl Schema {
    /// All fields, including the variants of a `oneof`.
    pub fn fields(&self) -> impl Iterator<Item = &'static Field> + use<> {
        self.fields.iter().chain(self.variants)
    }
}

#[derive(Debug)]
pub struct Field {
    /// The name in the `.proto` file, which the gateway also uses in JSON.
    pub name: &'static str,
    /// The field number.
    pub tag: u32,
    pub kind: Kind,
    pub cardinality: Cardinality,
}

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Bool,
    Int64,
    Uint32,
    Uint64,
    Bytes,
    String,
    /// The names of the values 0, 1, 2 and so on.
    Enum(&'static [&'static str]),
    Message(fn() -> &'static Schema),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cardinality {
    /// A single value, omitted if it is the default.
    Single,
    Repeated,
    /// A variant of a `oneof`, encoded even if its value is the default.
    Oneof,
}

/// Describes a field. The optional last name replaces the Rust name.
macro_rules! field {
    ($cardinality:ident $tag:tt $kind:expr, $name:ident) => {
        field!($cardinality $tag $kind, $name stringify!($name))
    };
    ($cardinality:ident $tag:tt $kind:expr, $name:ident $original:expr) => {
        $crate::messages::Field {
            name: $original,
            tag: $tag,
            kind: { use $crate::messages::Kind::*; $kind },
            cardinality: $crate::messages::Cardinality::$cardinality,
        }
    };
}

/// Declares messages. A field is `NUMBER name ["ORIGINAL NAME"]: TYPE,`, and a `oneof` comes last.
macro_rules! messages {
    ($($message:ident { $($fields:tt)* })*) => { $(message!($message [] [] (&[]) $($fields)*);)* };
}

/// Moves one field at a time from the input to the lists of Rust fields and of descriptions.
macro_rules! message {
    ($message:ident [$($rust:tt)*] [$($described:tt)*] ($variants:expr)) => {
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct $message { $($rust)* }

        impl $crate::messages::Message for $message {
            fn schema() -> &'static $crate::messages::Schema {
                static SCHEMA: $crate::messages::Schema =
                    $crate::messages::Schema { fields: &[$($described)*], variants: $variants };
                &SCHEMA
            }
        }
    };
    ($message:ident [$($rust:tt)*] $described:tt $none:tt
        oneof $name:ident: $oneof:ident($($tag:tt),*),) => {
        message!($message
            [$($rust)* #[prost(oneof($oneof), tags($($tag),*))] pub $name: Option<$oneof>,]
            $described ($oneof::VARIANTS));
    };
    ($message:ident $rust:tt $described:tt $variants:tt
        $tag:tt $name:ident $($original:literal)?: $type:tt, $($rest:tt)*) => {
        typed!($type ($message $rust $described $variants $tag $name [$($original)?] $($rest)*));
    };
    (@add [$($prost:tt)*] [$($type:tt)*] $cardinality:ident $kind:expr,
        ($message:ident [$($rust:tt)*] [$($described:tt)*] $variants:tt
        $tag:tt $name:ident [$($original:literal)?] $($rest:tt)*)) => {
        message!($message
            [$($rust)* #[prost($($prost)*, tag = $tag)] pub $name: $($type)*,]
            [$($described)* field!($cardinality $tag $kind, $name $($original)?),]
            $variants $($rest)*);
    };
}

/// Maps the type of a field to its prost attribute, Rust type and description.
#[rustfmt::skip]
macro_rules! typed {
    (bool $state:tt) => { message!(@add [bool] [bool] Single Bool, $state); };
    (int64 $state:tt) => { message!(@add [int64] [i64] Single Int64, $state); };
    (uint32 $state:tt) => { message!(@add [uint32] [u32] Single Uint32, $state); };
    (uint64 $state:tt) => { message!(@add [uint64] [u64] Single Uint64, $state); };
    (string $state:tt) => { message!(@add [string] [String] Single String, $state); };
    (bytes $state:tt) => { message!(@add [bytes = "bytes"] [bytes::Bytes] Single Bytes, $state); };
    ([string] $state:tt) => {
        message!(@add [string, repeated] [Vec<String>] Repeated String, $state);
    };
    ([bytes] $state:tt) => {
        message!(@add [bytes = "bytes", repeated] [Vec<bytes::Bytes>] Repeated Bytes, $state);
    };
    ((enum $type:ident) $state:tt) => {
        message!(@add [int32] [i32] Single Enum($type::NAMES), $state);
    };
    ([enum $type:ident] $state:tt) => {
        message!(@add [int32, repeated] [Vec<i32>] Repeated Enum($type::NAMES), $state);
    };
    ([$type:ident] $state:tt) => {
        message!(@add [message, repeated] [Vec<$type>] Repeated
            Message(<$type as $crate::messages::Message>::schema), $state);
    };
    ($type:ident $state:tt) => {
        message!(@add [message, optional] [Option<$type>] Single
            Message(<$type as $crate::messages::Message>::schema), $state);
    };
}

/// Declares a `oneof` whose variants are all messages.
macro_rules! oneof {
    ($oneof:ident { $($tag:tt $name:ident: $variant:ident($type:ident),)* }) => {
        #[derive(Clone, PartialEq, prost::Oneof)]
        pub enum $oneof { $(#[prost(message, tag = $tag)] $variant($type),)* }

        impl $oneof {
            const VARIANTS: &[$crate::messages::Field] = &[$(
                field!(Oneof $tag Message(<$type as $crate::messages::Message>::schema), $name),
            )*];
        }
    };
}

/// Declares enumerations whose values count from 0. A message holds them as `i32`.
macro_rules! enumerations {
    ($($enumeration:ident { $($variant:ident $name:literal),* })*) => { $(
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum $enumeration { $($variant),* }

        impl $enumeration {
            const NAMES: &[&str] = &[$($name),*];

            pub fn of(number: i32) -> Option<Self> {
                [$(Self::$variant),*].get(usize::try_from(number).ok()?).copied()
            }
        }
    )* };
}

macro_rules! service {
    ($service:literal { $($method:ident($request:ident) -> $response:ident;)* }) => { $(
        impl $crate::messages::Rpc for $request {
            const PATH: &'static str = concat!("/", $service, "/", stringify!($method));
            type Response = $response;
        }
    )* };
}
