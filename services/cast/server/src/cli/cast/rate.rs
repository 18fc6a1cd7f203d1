//! Parses the value of `--rate`.

use synod_error::{ErrorMessage, bail, message};

/// Parses a rate such as `500kbit`, `10M` or `1.5Gbit/s` into bits per second. Units are decimal.
pub(super) fn parse(text: &str) -> Result<u64, ErrorMessage> {
    // `10MB` and `10mbps` are refused, because programs disagree on whether they mean bits or bytes.
    let invalid = || message!("expected bits per second, such as 500kbit, 10mbit or 1.5gbit");
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let prefix = ["bit/s", "bit"].iter().find_map(|end| unit.strip_suffix(end)).unwrap_or(unit);
    let factor = match prefix {
        "" => 1.0,
        "k" => 1e3,
        "m" => 1e6,
        "g" => 1e9,
        _ => return Err(invalid()),
    };
    let bits = number.trim().parse::<f64>().map_err(|_| invalid())? * factor;
    if !(1e4..=1e12).contains(&bits) {
        bail!("the rate must be from 10kbit to 1000gbit");
    }
    Ok(bits.round() as u64)
}
