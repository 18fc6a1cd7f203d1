//! Parses a URL such as `/keys/KEYSPACE/KEY?w=2&r=2` into a call. Keys are bytes, so a text-based
//! parser would not do.

use axum::http::{HeaderMap, Method, Uri};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use synod_error::{Context, ErrorMessage, bail};
use synod_store_client::parse_ttl;
use synod_store_core::{Call, Expiry, Operation, TimedCall, Tuning};

/// The headers in which a read returns the remaining time and the deadline of its value.
pub(crate) const TTL_HEADER: &str = "synod-ttl-ms";
pub(crate) const DEADLINE_HEADER: &str = "synod-expires-ms";

/// Parses the call. An unknown parameter is an error, because it may be a mistyped `w`.
pub(crate) fn call(method: &Method, uri: &Uri, body: Bytes) -> Result<TimedCall, ErrorMessage> {
    let path = uri.path().strip_prefix("/keys/").unwrap_or_default();
    let (keyspace, key) = path.split_once('/').map_or((path, None), |(it, key)| (it, Some(key)));
    let mut operation = match (method, key.map(decoded)) {
        (&Method::PUT, Some(key)) => Operation::Put { key, value: Some(body), context: None },
        (&Method::DELETE, Some(key)) => Operation::Put { key, value: None, context: None },
        (_, Some(key)) => Operation::Get(key),
        (_, None) => Operation::Scan { prefix: Bytes::new(), cursor: 0 },
    };
    let (mut w, mut r, mut is_sloppy) = (None, None, false);
    let mut expiry = None;
    for parameter in
        uri.query().unwrap_or_default().split('&').filter(|parameter| !parameter.is_empty())
    {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, "true"));
        let value = decoded(&value.replace('+', " "));
        let text = String::from_utf8_lossy(&value);
        match (&*name.to_ascii_lowercase(), &mut operation) {
            ("w", _) => w = Some(text.parse()?),
            ("r", _) => r = Some(text.parse()?),
            ("sloppy", _) => {
                is_sloppy = text.to_lowercase().parse().or(Err("sloppy is true or false"))?;
            }
            ("context", Operation::Put { context, .. }) => *context = Some(text.into()),
            ("ttl" | "expires_ms", _) if expiry.is_some() => {
                bail!("a write takes one ttl or one expires_ms");
            }
            ("ttl", Operation::Put { value: Some(_), .. }) => {
                expiry = Some(parse_ttl(&text).context("ttl")?);
            }
            ("expires_ms", Operation::Put { value: Some(_), .. }) => {
                expiry = Some(deadline(&text)?);
            }
            ("prefix", Operation::Scan { prefix, .. }) => *prefix = value,
            ("cursor", Operation::Scan { cursor, .. }) => {
                *cursor = text.parse().or(Err("the cursor is invalid"))?;
            }
            _ => {
                bail!(
                    "{name:?} is not a parameter: there are w, r and sloppy, context for a write, ttl and expires_ms for a PUT, prefix and cursor for a scan"
                );
            }
        }
    }
    let call = Call { keyspace: keyspace.into(), operation, tuning: Tuning::of(w, r, is_sloppy) };
    Ok(TimedCall::new(call, expiry.unwrap_or_default()))
}

/// Refuses a time in the past, which would delete the key. It is most likely a time in seconds.
fn deadline(text: &str) -> Result<Expiry, ErrorMessage> {
    match text.parse() {
        Ok(unix_ms) if unix_ms > synod_io::clock::now_ms() => Ok(Expiry::AtUnixMs(unix_ms)),
        Ok(_) | Err(_) => Err("expires_ms is a future time in milliseconds since 1970".into()),
    }
}

/// Takes a write's context from the header in which a read returns it. Refuses conditions, because
/// no node can check them against concurrent writes.
pub(crate) fn apply_headers(call: &mut Call, headers: &HeaderMap) -> Result<(), ErrorMessage> {
    let Operation::Put { context, .. } = &mut call.operation else { return Ok(()) };
    let conditions = ["If-Match", "If-None-Match", "If-Unmodified-Since"];
    if let Some(name) = conditions.into_iter().find(|name| headers.contains_key(*name)) {
        bail!(
            "{name} is not supported, because the store has no conditional writes. Pass the \
             context of a read to keep concurrent values, or use the key-value store"
        );
    }
    if let Some(name) =
        [TTL_HEADER, DEADLINE_HEADER].into_iter().find(|name| headers.contains_key(*name))
    {
        bail!("{name} is a header of responses: pass ttl or expires_ms in the URL");
    }
    for value in headers.get_all("synod-context") {
        let value = String::from_utf8_lossy(value.as_bytes());
        if *context.get_or_insert_with(|| value.to_string()) != value {
            bail!("the request has two different contexts");
        }
    }
    Ok(())
}

fn decoded(text: &str) -> Bytes {
    percent_decode_str(text).collect()
}

#[cfg(test)]
mod tests {
    use synod_store_core::Level;

    use super::*;

    fn get(uri: &str) -> Result<Call, ErrorMessage> {
        call(&Method::GET, &uri.parse().unwrap(), Bytes::new()).map(|timed| timed.call)
    }

    #[test]
    fn a_write_takes_its_context_from_the_header_and_refuses_conditions() {
        let put = |uri: &str, name: &'static str, value: &str| {
            let mut call = call(&Method::PUT, &uri.parse().unwrap(), Bytes::new())?.call;
            let headers = [(name.parse().unwrap(), value.parse().unwrap())].into_iter().collect();
            apply_headers(&mut call, &headers).map(|()| call.operation)
        };
        let in_url = put("/keys/k/a?context=c1", "accept", "*/*").unwrap();
        assert_eq!(put("/keys/k/a", "synod-context", "c1").unwrap(), in_url);
        assert_eq!(put("/keys/k/a?context=c1", "synod-context", "c1").unwrap(), in_url);
        assert!(
            put("/keys/k/a?context=c1", "synod-context", "c2")
                .unwrap_err()
                .to_string()
                .contains("two")
        );
        for name in ["If-Match", "If-None-Match", "If-Unmodified-Since"] {
            assert!(put("/keys/k/a", name, "*").unwrap_err().to_string().starts_with(name));
        }
    }

    #[test]
    fn only_a_put_takes_an_expiry_and_only_one_that_is_clear() {
        let expiry = |method, query: &str| {
            let uri = format!("/keys/k/a?{query}").parse().unwrap();
            call(&method, &uri, Bytes::new()).map(|timed| timed.expiry)
        };
        let minute = Ok(Expiry::After(std::time::Duration::from_secs(60)));
        assert_eq!(expiry(Method::PUT, "ttl=1m"), minute);
        assert_eq!(expiry(Method::PUT, "ttl=60"), minute);
        assert_eq!(expiry(Method::PUT, "ttl=never"), Ok(Expiry::Never));
        assert_eq!(
            expiry(Method::PUT, "expires_ms=9000000000000"),
            Ok(Expiry::AtUnixMs(9_000_000_000_000))
        );

        let invalid = [
            "ttl",
            "ttl=",
            "ttl=0",
            "ttl=-1",
            "ttl=1us",
            "ttl=101y",
            "ttl=1&ttl=2",
            "expires_ms=2000000000",
        ];
        for query in invalid {
            assert!(expiry(Method::PUT, query).is_err(), "{query}");
        }
        assert!(expiry(Method::GET, "ttl=1").is_err() && expiry(Method::DELETE, "ttl=1").is_err());
    }

    #[test]
    fn a_key_is_any_bytes_and_invalid_parameters_are_named() {
        let call = get("/keys/k/a/b+%20%ff?W=ALL&r=1").unwrap();
        assert_eq!(call.operation, Operation::Get(b"a/b+ \xff"[..].into()));
        assert_eq!(call.tuning, Tuning { w: Level::All, r: Level::ONE, is_sloppy: false });
        let scan = Operation::Scan { prefix: "a b".into(), cursor: 7 };
        assert_eq!(get("/keys/k?prefix=a+b&cursor=7").unwrap().operation, scan);
        assert!(get("/keys/k/a?r=0").unwrap_err().to_string().contains("one, quorum, all"));
        assert!(
            get("/keys/k/a?prefix=b")
                .unwrap_err()
                .to_string()
                .contains("\"prefix\" is not a parameter")
        );
    }
}
