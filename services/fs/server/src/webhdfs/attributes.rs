//! Extended attributes. Mounts see the same ones.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde_json::{Value, json};
use synod_fs_client::inode::Op;
use synod_fs_client::{Error, Refusal};

use crate::webhdfs::call::invalid;
use crate::webhdfs::{Call, Exception, Reply, empty, reply};

/// The name spaces that clients of HDFS can use. The others have a meaning to the kernel of a mount.
const PREFIXES: [&str; 2] = ["user.", "trusted."];

/// Decodes `0xHEX`, `0sBASE64`, `"TEXT"` or plain text.
fn decode(text: &str) -> Option<Vec<u8>> {
    match text.as_bytes() {
        [b'0', b'x' | b'X', digits @ ..] => hex::decode(digits).ok(),
        [b'0', b's' | b'S', ..] => STANDARD_NO_PAD.decode(text[2..].trim_end_matches('=')).ok(),
        [b'"', text @ .., b'"'] | text => Some(text.into()),
    }
}

/// The name with its prefix in lower case, as HDFS stores it.
fn checked_name(name: &str) -> Result<String, Exception> {
    let (prefix, rest) = name.split_once('.').unwrap_or_default();
    let name = format!("{}.{rest}", prefix.to_ascii_lowercase());
    if !is_shown(&name) || rest.is_empty() || name.len() > 255 || name.contains('\0') {
        let rule = "xattr.name is user.NAME or trusted.NAME, and has at most 255 bytes";
        return Err(Exception::illegal(rule));
    }
    Ok(name)
}

fn is_shown(name: &str) -> bool {
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

impl Call {
    pub(crate) async fn get_attributes(&self) -> Reply {
        let encode: fn(&[u8]) -> String =
            match self.text("encoding").unwrap_or("text").to_ascii_lowercase().as_str() {
                "text" => |value| format!("\"{}\"", String::from_utf8_lossy(value)),
                "hex" => |value| format!("0x{}", hex::encode(value)),
                "base64" => |value| format!("0s{}", STANDARD.encode(value)),
                _ => return Err(invalid("encoding")),
            };
        let asked = self.all("xattr.name").iter().map(|name| checked_name(name));
        let asked: Vec<String> = asked.collect::<Result<_, _>>()?;
        let mut attributes = self.client.attributes(&self.path).await?;
        if let Some(name) = asked.iter().find(|name| !attributes.contains_key(*name)) {
            return Err(Exception::io(format!("the extended attribute {name} was not found")));
        }
        attributes.retain(|name, _| is_shown(name) && (asked.is_empty() || asked.contains(name)));
        let attributes: Vec<Value> = attributes
            .iter()
            .map(|(name, value)| json!({ "name": name, "value": encode(value) }))
            .collect();
        reply(&json!({ "XAttrs": attributes }))
    }

    pub(crate) async fn list_attributes(&self) -> Reply {
        let names = self.client.attributes(&self.path).await?.into_keys();
        let names: Value = names.filter(|name| is_shown(name)).collect();
        // Clients expect the array as a string.
        reply(&json!({ "XAttrNames": names.to_string() }))
    }

    pub(crate) async fn set_attribute(&self) -> Reply {
        let value = decode(self.text("xattr.value").unwrap_or_default());
        let value = value.ok_or_else(|| invalid("xattr.value"))?;
        let exists = match self.flags("flag", ["CREATE", "REPLACE"])? {
            [false, false] => return Err(Exception::illegal("flag is CREATE, REPLACE or both")),
            [true, true] => None,
            [_, replace] => Some(replace),
        };
        self.change_attribute(Some(value), exists).await
    }

    pub(crate) async fn remove_attribute(&self) -> Reply {
        self.change_attribute(None, Some(true)).await
    }

    async fn change_attribute(&self, value: Option<Vec<u8>>, exists: Option<bool>) -> Reply {
        let name = checked_name(&self.required::<String>("xattr.name")?)?;
        let (subject, value) = ((&self.path).into(), value.map(Into::into));
        match self.client.perform(Op::SetAttribute { subject, name, value, exists }).await {
            Err(Error::Refused(Refusal::Exists)) => {
                Err(Exception::io("the extended attribute exists, and the flag REPLACE is missing"))
            }
            result => empty(result.map(drop)),
        }
    }
}
