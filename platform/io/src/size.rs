//! Sizes as users write and read them. All units are binary: `M`, `MB` and `MiB` mean 2^20 bytes.

/// Parses a size such as `100`, `64K`, `512MiB` or `1.5g` into bytes, rounding up.
/// The error is a message for the user that shows the expected format.
pub fn parse(text: &str) -> Result<u64, String> {
    const INVALID: &str = "expected a size such as 4096, 64K, 512M or 1.5G";
    let text = text.trim().to_ascii_uppercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor: u64 = match unit.trim_end_matches(['B', 'I']) {
        "" => 1,
        "K" => 1 << 10,
        "M" => 1 << 20,
        "G" => 1 << 30,
        "T" => 1 << 40,
        _ => return Err(INVALID.into()),
    };
    // Whole numbers are not parsed as floats, which would round those above 2^53.
    let bytes = match (number.parse::<u64>(), number.parse::<f64>()) {
        (Ok(whole), _) => whole.checked_mul(factor),
        (_, Ok(fraction)) if fraction.is_sign_positive() => {
            u64::try_from((fraction * factor as f64).ceil() as u128).ok()
        }
        _ => return Err(INVALID.into()),
    };
    bytes.ok_or_else(|| "the size is too large".into())
}

/// Formats a size with one decimal, rounding down: `512 B`, `1.5 MiB`.
pub fn format(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let unit = (bytes.checked_ilog2().unwrap_or(0) / 10).min(4);
    let tenths = (u128::from(bytes) * 10) >> (10 * unit);
    match unit {
        0 => format!("{bytes} B"),
        _ => format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit as usize]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_binary_in_every_spelling() {
        for text in ["1M", "1m", "1MB", "1Mi", "1MiB", " 1024k ", "+1M", "1048576", "1048576B"] {
            assert_eq!(parse(text), Ok(1 << 20), "{text}");
        }
        assert_eq!(parse("1.5G"), Ok(3 << 29));
        assert_eq!(parse(".001K"), Ok(2));
        assert_eq!(parse("18446744073709551615"), Ok(u64::MAX));
    }

    #[test]
    fn invalid_sizes_are_refused() {
        for text in ["", "M", "-1M", "1X", "1KM", "1e3", "inf", "16777216T", "16777216.5T"] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn the_largest_fitting_unit_is_shown() {
        let texts = [0, 1_023, 3 << 19, u64::MAX].map(format);
        assert_eq!(texts, ["0 B", "1023 B", "1.5 MiB", "16777215.9 TiB"]);
    }
}
