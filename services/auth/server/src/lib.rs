//! A node's part of users and roles.
//!
//! ```text
//!  POST /auth/change ──▶ the log of group 7 ──▶ Published ──▶ a copy of the rights ──▶ every Caller of the node
//! ```
//!
//! | route | needs | body | answers |
//! |---|---|---|---|
//! | `POST /auth/change` | `admin` on `auth`; to change one's own password, that password | a [`Command`](synod_rights::Command) | `{"Ok": null}`, or `{"Err": "why"}` |
//! | `POST /auth/change?new_role` | `admin` on `auth` | a grant, which is refused if its role exists | the same |
//! | `POST /auth/list` | `read` on `auth` | | a [`Listing`](synod_rights::Listing), linearizably |
//! | `POST /auth/me` | to be a user | | the caller's name and permissions, once this node has all changes |
//! | `POST /auth/secret` | `admin` on `auth` | `{"password": TEXT}`, or `"token"` | the password's hash, or a new token and its digest, for the console |
//! | `POST /auth/access` | `admin` on `auth` | a request of `synod access` | see `wire` |
//! | `POST /auth/app-login` | `admin` on `auth` | a user's name | the login for the apps with that identity |
//! | `POST /auth/callers` | `read` on `auth` | | this node's clients |
//! | `POST /auth/hello`, `join`, `renew`, `directory`, `authority-key` | see `joining` | | |
//!
//! Next: `gate`, which checks passwords and tokens; [`secrets`], which makes them; `keeper`, which keeps
//! the node's certificate and revocations up to date.

mod access;
mod accounts;
mod app_login;
pub mod callback;
pub mod clock;
mod console;
pub mod folder;
mod gate;
mod grants;
mod joining;
mod keeper;
mod published;
mod refusal;
mod routes;
pub mod secrets;
mod service;
mod settings;
pub mod wire;

pub use access::describe;
pub use joining::canonical_host;
pub use published::Published;
pub use service::DECLARATION;
