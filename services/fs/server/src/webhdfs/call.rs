//! The path and parameters of one request. Unknown parameters are ignored, as clients expect.

use std::collections::BTreeMap;
use std::str::FromStr;

use axum::http::Uri;
use axum::http::header::HOST;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use percent_encoding::percent_decode_str;
use synod_engine::NodeId;
use synod_fs_client::{Access, Client, Path};
use synod_http::{Buffers, Caller, RequestContext};

use crate::webhdfs::{Exception, PREFIX};

#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) client: Client,
    pub(crate) caller: Caller,
    pub(crate) buffers: Buffers,
    pub(crate) node: NodeId,
    pub(crate) path: Path,
    /// This node, as the client reaches it.
    pub(crate) host: Authority,
    pub(crate) uri: Uri,
    parameters: BTreeMap<String, Vec<String>>,
}

fn decoded(text: &str) -> Result<String, Exception> {
    let text = percent_decode_str(text).decode_utf8();
    text.map(Into::into).map_err(|_| Exception::illegal("the URL is not UTF-8"))
}

pub(crate) fn invalid(name: &str) -> Exception {
    Exception::illegal(format!("Invalid value for webhdfs parameter \"{name}\""))
}

impl Call {
    pub(crate) fn parse(client: Client, node: NodeId, head: &Parts) -> Result<Self, Exception> {
        let uri = head.uri.clone();
        let path = match decoded(&uri.path()[PREFIX.len()..])?.as_str() {
            "" => Path::root(),
            path => path.parse()?,
        };
        let host = head.headers.get(HOST).and_then(|host| host.as_bytes().try_into().ok());
        let host =
            host.ok_or_else(|| Exception::illegal("the header Host is missing or invalid"))?;
        let query = uri.query().unwrap_or_default().replace('+', " ");
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let mut parameters = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in pairs.filter(|(_, value)| !value.is_empty()) {
            parameters
                .entry(decoded(name)?.to_ascii_lowercase())
                .or_default()
                .push(decoded(value)?);
        }
        let caller =
            head.extensions.get().cloned().expect("the node attaches a caller to every request");
        let context: &RequestContext = head.extensions.get().expect("every request has a context");
        Ok(Self {
            client,
            caller,
            buffers: context.buffers().clone(),
            node,
            path,
            host,
            uri,
            parameters,
        })
    }

    /// The values of a parameter that may be repeated.
    pub(crate) fn all(&self, name: &str) -> &[String] {
        self.parameters.get(name).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.all(name).last().map(String::as_str)
    }

    /// The items of a parameter that is a list with commas.
    pub(crate) fn list_of(&self, name: &str) -> impl Iterator<Item = &str> {
        self.text(name).unwrap_or_default().split_terminator(',').map(str::trim)
    }

    /// Finds the `known` flags in a list. Any other flag is refused by name.
    pub(crate) fn flags<const N: usize>(
        &self,
        name: &str,
        known: [&str; N],
    ) -> Result<[bool; N], Exception> {
        let mut given = [false; N];
        for flag in self.list_of(name) {
            let place = known.iter().position(|known| known.eq_ignore_ascii_case(flag));
            let refusal = || Exception::unsupported(format!("{name}={flag} is not supported"));
            given[place.ok_or_else(refusal)?] = true;
        }
        Ok(given)
    }

    pub(crate) fn optional<T: FromStr>(&self, name: &str) -> Result<Option<T>, Exception> {
        self.text(name).map(|text| text.parse().map_err(|_| invalid(name))).transpose()
    }

    pub(crate) fn required<T: FromStr>(&self, name: &str) -> Result<T, Exception> {
        self.optional(name)?
            .ok_or_else(|| Exception::illegal(format!("the parameter \"{name}\" is missing")))
    }

    pub(crate) fn flag(&self, name: &str) -> Result<bool, Exception> {
        self.text(name).unwrap_or("false").to_ascii_lowercase().parse().map_err(|_| invalid(name))
    }

    pub(crate) fn user(&self) -> &str {
        self.caller.name().or(self.text("doas")).or(self.text("user.name")).unwrap_or("dr.who")
    }

    /// The caller as the owner, with the mode that it asks for, or else `mode`.
    pub(crate) fn access(&self, mode: u16) -> Result<Access, Exception> {
        let mode = self.text("permission").map_or(Ok(mode), |text| u16::from_str_radix(text, 8));
        Ok(Access::new(self.user(), mode.map_err(|_| invalid("permission"))?))
    }
}
