//! The path and parameters of one request. Unknown parameters are ignored, as clients expect.

use std::collections::BTreeMap;
use std::str::FromStr;

use axum::http::header::{HOST, LOCATION};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{StatusCode, Uri};
use axum::response::IntoResponse;
use percent_encoding::percent_decode_str;
use serde_json::json;
use synod_engine::NodeId;
use synod_files::{Access, Client, Path};
use synod_node::{Caller, escape_target};

use crate::{Exception, PREFIX, Reply, reply};

pub(crate) struct Call {
    pub(crate) client: Client,
    pub(crate) caller: Caller,
    pub(crate) node: NodeId,
    pub(crate) path: Path,
    /// This node, as the client reaches it.
    host: Authority,
    uri: Uri,
    parameters: BTreeMap<String, String>,
}

fn decoded(text: &str) -> Result<String, Exception> {
    let text = percent_decode_str(text).decode_utf8();
    text.map(Into::into).map_err(|_| Exception::illegal("the URL is not UTF-8"))
}

fn invalid(name: &str) -> Exception {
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
        let mut parameters = BTreeMap::new();
        for (name, value) in pairs.filter(|(_, value)| !value.is_empty()) {
            parameters.insert(decoded(name)?.to_ascii_lowercase(), decoded(value)?);
        }
        let caller =
            head.extensions.get().cloned().expect("the node attaches a caller to every request");
        Ok(Self { client, caller, node, path, host, uri, parameters })
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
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

    /// Whether this is the second of two steps, in which the bytes move.
    pub(crate) fn is_redirected(&self) -> Result<bool, Exception> {
        self.flag("data")
    }

    /// Sends the client to the second step, at the node with this address or else at this one.
    pub(crate) fn redirect(&self, address: Option<&str>) -> Reply {
        let path = escape_target(self.uri.path());
        let query = escape_target(self.uri.query().unwrap_or_default());
        let location = match address {
            // Clients do not take a password along to another host.
            _ if self.caller.is_secure() => {
                format!("https://{}{path}?{query}&data=true", self.host)
            }
            address => {
                format!("http://{}{path}?{query}&data=true", address.unwrap_or(self.host.as_str()))
            }
        };
        if self.flag("noredirect")? {
            return reply(&json!({ "Location": location }));
        }
        Ok((StatusCode::TEMPORARY_REDIRECT, [(LOCATION, location)]).into_response())
    }

    pub(crate) fn created(&self) -> Reply {
        let scheme = if self.caller.is_secure() { "swebhdfs" } else { "webhdfs" };
        let path = escape_target(&self.uri.path()[PREFIX.len()..]);
        let location = format!("{scheme}://{}{path}", self.host);
        Ok((StatusCode::CREATED, [(LOCATION, location)]).into_response())
    }
}
