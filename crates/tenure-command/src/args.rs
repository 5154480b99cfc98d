//! Parsers for command-line values: durations, drift, sizes and node addresses.

use std::{ops::RangeInclusive, path::PathBuf, time::Duration};

use jiff::{Span, SpanRelativeTo};
use tenure_core::{
    NodeName,
    timing::{Drift, Ttl, adaptive::TtlRange},
};

/// Names of periods in English, cron and systemd.
const PERIOD_ALIASES: [(&str, &[&str]); 4] = [
    ("1m", &["minute", "minutely"]),
    ("1h", &["hour", "hourly"]),
    ("1d", &["day", "daily", "nightly"]),
    ("1w", &["week", "weekly"]),
];
/// Words that are ignored before a duration.
const FILLERS: [&str; 6] = ["every", "each", "per", "once", "a", "an"];
const NO_FIXED_LENGTH: &str = "has no fixed length: give months and years in days, like 31d";

/// Strips surrounding whitespace, byte order marks and one pair of quotes.
pub fn trimmed(text: &str) -> &str {
    let is_padding = |c: char| c.is_whitespace() || c == '\u{feff}';
    let text = text.trim_matches(is_padding);
    let inner =
        ['"', '\''].iter().find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote));
    inner.unwrap_or(text).trim_matches(is_padding)
}

/// Reads a directory path from an environment variable.
pub fn dir_from_env(variable: &str) -> Option<PathBuf> {
    let path = std::env::var_os(variable).map(PathBuf::from)?;
    let text = path.to_str().map(|text| PathBuf::from(trimmed(text)));
    Some(text.unwrap_or(path)).filter(|path| !path.as_os_str().is_empty())
}

/// Parses the value of any duration flag, for example `300ms`, `1m 30s`, `1.5d`, `26H`, `P1D`,
/// `daily` or `every 2 hours`. `0` needs no unit. A day is always 24 hours.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = trimmed(text);
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let refuse = |cause: &str| format!("{text:?} {cause}");
    let words = normalize_duration(text);
    let alias = PERIOD_ALIASES.iter().find(|(_, names)| names.contains(&words.as_str()));
    let spelling = alias.map_or(words.as_str(), |(length, _)| length);
    let (span, factor) = parse_span(spelling).ok_or_else(|| refuse(syntax_error(spelling)))?;
    if span.get_months() != 0 || span.get_years() != 0 {
        return Err(refuse(NO_FIXED_LENGTH));
    }
    if has_digit_group(spelling) {
        return Err(refuse("is ambiguous: omit the comma, or write a fraction with a point"));
    }
    // A final `M` could be minutes or months, unless it follows hours or the `T` of ISO 8601.
    if text.ends_with('M') && !spelling.contains(['h', 't']) {
        return Err(refuse("is ambiguous: M could be minutes or months; write m for minutes"));
    }
    let length = span.to_duration(SpanRelativeTo::days_are_24_hours());
    let length = length.map_err(|_| refuse("is too long"))?;
    Ok(Duration::try_from(length).map_err(|_| refuse("is negative"))? * factor)
}

/// Lowercases a duration, and drops what may precede it: `@`, `every`, `once a`.
pub fn normalize_duration(text: &str) -> String {
    let lower = text.strip_prefix('@').unwrap_or(text).to_ascii_lowercase();
    lower.split_whitespace().skip_while(|word| FILLERS.contains(word)).collect::<Vec<_>>().join(" ")
}

/// Returns a span and its factor. A span has no fractions of days or weeks, so `1.5d` is 24 × `1.5h`.
fn parse_span(text: &str) -> Option<(Span, u32)> {
    if let Ok(span) = text.parse() {
        return Some((span, 1));
    }
    let (number, unit) = text.split_at(text.find(char::is_alphabetic)?);
    let hours = match unit {
        "d" | "day" | "days" => 24,
        "w" | "week" | "weeks" => 7 * 24,
        _ => return None,
    };
    Some((format!("{number}h").parse().ok()?, hours))
}

/// Whether a comma could separate thousands, as in `86,400s`. In `1,5s` it is a decimal comma.
fn has_digit_group(text: &str) -> bool {
    text.match_indices(',').any(|(index, _)| {
        let mut before = text[..index].bytes().rev().take_while(u8::is_ascii_digit);
        let after = text[index + 1..].bytes().take_while(u8::is_ascii_digit);
        before.any(|digit| digit != b'0') && after.count() == 3
    })
}

/// Why a lowercase text is not a span.
fn syntax_error(text: &str) -> &'static str {
    let mut units = text.split(|c: char| !c.is_alphabetic()).filter(|unit| !unit.is_empty());
    let parses = |text: String| parse_span(&text).is_some();
    if ["month", "quarter", "year", "annual"].iter().any(|word| text.contains(word)) {
        NO_FIXED_LENGTH
    } else if !text.starts_with(|c: char| c.is_ascii_digit())
        || !text.ends_with(char::is_alphabetic)
    {
        "is not a duration: give a number and a unit, like 300ms, 5s or 2m"
    } else if !units.all(|unit| parses(format!("1{unit}"))) {
        "has an unknown unit: use ms, s, m, h, d or w"
    } else if text
        .trim_start_matches(|c: char| c.is_ascii_digit())
        .trim()
        .chars()
        .all(char::is_alphabetic)
    {
        "is too long"
    } else if parses(text.replace([' ', '_', ',', '\''], "")) {
        "has a separator in its number: omit it"
    } else {
        "is not a duration: give whole numbers, and each unit once, the largest first, like 1h30m"
    }
}

/// Like [`duration`], but a number without a unit counts seconds, as with `flock -w`.
pub fn duration_or_seconds(text: &str) -> Result<Duration, String> {
    let seconds = trimmed(text).parse::<f64>().ok();
    let seconds = seconds.and_then(|number| Duration::try_from_secs_f64(number).ok());
    seconds.map_or_else(|| duration(text), Ok)
}

/// Parses a non-zero duration.
pub fn positive_duration(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err(format!("{text:?} is zero: give a longer time, like 300ms or 5s")),
        length => Ok(length),
    }
}

/// Parses a range of durations, for example `1s..30s`.
pub fn duration_range(text: &str) -> Result<(Duration, Duration), String> {
    let (from, to) = text.split_once("..").unwrap_or((text, text));
    let from = positive_duration(from)?;
    let to = positive_duration(to)?;
    if from > to {
        Err(format!("{text:?} must name the shorter time first"))
    } else {
        Ok((from, to))
    }
}

/// Parses a lease TTL.
pub fn ttl(text: &str) -> Result<Ttl, String> {
    let length = duration(text)?;
    Ttl::new(length).map_err(|_| format!("{text:?} is not a valid lease: give 10ms to 1d"))
}

/// Parses a fixed TTL such as `5s`, or an adaptive range such as `300ms..5s`.
pub fn lease(text: &str) -> Result<TtlRange, String> {
    let Some((min, max)) = text.split_once("..") else { return ttl(text).map(Into::into) };
    TtlRange::new(ttl(min)?, ttl(max)?).map_err(|error| error.to_string())
}

/// Converts a TTL range to the type that the library takes.
pub fn ttl_bounds(lease: TtlRange) -> RangeInclusive<Duration> {
    lease.min_ttl().get()..=lease.max_ttl().get()
}

/// Bound on the error of clock rates, for example `1%`, `0.05%` or `500ppm`.
pub fn drift(text: &str) -> Result<Drift, String> {
    let text = text.trim();
    let (number, ppm_per_unit) = if let Some(number) = text.strip_suffix("ppm") {
        (number, 1.0)
    } else if let Some(number) = text.strip_suffix('%') {
        (number, 10_000.0)
    } else {
        return Err(format!("{text:?} has no unit: give a percentage like 1%, or 500ppm"));
    };
    match number.trim().parse::<f64>().map(|number| number * ppm_per_unit) {
        // The range makes the cast exact enough: parts per million up to 200 000.
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        Ok(ppm) if (0.0..=200_000.0).contains(&ppm) => Ok(Drift::from_ppm(ppm.round() as u32)),
        Ok(_) => Err(format!("{text:?} is outside 0% to 20%")),
        Err(_) => Err(format!("{text:?} is not a percentage like 1%, or 500ppm")),
    }
}

/// A number of bytes, like `64KiB`, `100MiB` or `1GiB`.
pub fn size(text: &str) -> Result<u64, String> {
    let invalid = || format!("{text:?} is not a size like 64KiB, 100MiB or 1GiB");
    let digit_count = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digit_count);
    let factor: u64 = match unit.trim() {
        "" | "B" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        _ => return Err(invalid()),
    };
    let number: u64 = number.parse().map_err(|_| invalid())?;
    number.checked_mul(factor).ok_or_else(invalid)
}

/// Parses `NAME=HOST:PORT`, for example `n1=10.0.0.1:7400`.
pub fn named_address(text: &str) -> Result<(NodeName, String), String> {
    // If the whole list was quoted, its first and last entries each keep one quote.
    let text = trimmed(text).trim_matches(['"', '\'']);
    let (name, address) = text
        .split_once('=')
        .ok_or_else(|| format!("{text:?} is not NAME=HOST:PORT, like n1=10.0.0.1:7400"))?;
    let name = NodeName::new(name.trim()).map_err(|error| error.to_string())?;
    Ok((name, host_port(address)?))
}

/// An address with a port, for example `10.0.0.1:7400` or `[::1]:7400`.
pub fn host_port(text: &str) -> Result<String, String> {
    let text = text.trim();
    let invalid = || format!("{text:?} is not HOST:PORT, like 10.0.0.1:7400 or [::1]:7400");
    let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
    let is_bare_ipv6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
    // A `NAME=` prefix is valid only in node lists.
    let has_invalid_char = host.contains(['=', '/', '@']) || host.contains(char::is_whitespace);
    if host.is_empty() || is_bare_ipv6 || has_invalid_char || port.parse::<u16>().is_err() {
        return Err(invalid());
    }
    Ok(text.to_owned())
}

/// Parses a contact address, ignoring a `NAME=` prefix as used by `--peers`.
pub fn contact(text: &str) -> Result<String, String> {
    named_address(text).map(|(_, address)| address).or_else(|_| host_port(text))
}

/// Returns the host of an address, without IPv6 brackets.
pub fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trimmed_strips_whitespace_bom_and_quotes() {
        for text in [
            "file:///a b",
            " file:///a b\r\n",
            "\"file:///a b\"",
            "'file:///a b' \r",
            "\u{feff}file:///a b",
        ] {
            assert_eq!(trimmed(text), "file:///a b", "{text:?}");
        }
        assert_eq!((trimmed(" \r\n"), trimmed("a'b'"), trimmed("'")), ("", "a'b'", "'"));
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!(size("1GiB"), Ok(1 << 30));
        assert_eq!(size("10 KiB"), Ok(10_240));
        assert_eq!(size("7"), Ok(7));
        for bad in ["", "GiB", "-1", "1.5GiB", "1GB", "99999999999GiB"] {
            assert!(size(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn durations_need_a_unit() {
        assert_eq!(duration("300ms"), Ok(Duration::from_millis(300)));
        assert_eq!(duration("1m 30s"), Ok(Duration::from_secs(90)));
        assert_eq!((duration("0s"), duration("0")), (Ok(Duration::ZERO), Ok(Duration::ZERO)));
        let day = Duration::from_secs(24 * 3600);
        for (text, days) in [("2d", 2), ("1 day", 1), ("2w", 14), ("P1D", 1), ("1d24h", 2)] {
            assert_eq!(duration(text), Ok(days * day), "{text}");
        }
        assert!(positive_duration("0s").is_err());
        for bad in ["5", "", "soon", "-1s", "5 parsecs", "1 month"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn durations_take_any_case_fractions_and_names() {
        for (text, minutes) in [
            ("26H", 1560),
            ("1H30M", 90),
            ("PT5M", 5),
            ("1.5d", 2160),
            ("0.5 weeks", 5040),
            ("1,5h", 90),
            ("0,500h", 30),
            ("1h, 100m", 160),
            ("Daily", 1440),
            ("@hourly", 60),
            ("every 2 hours", 120),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_secs(minutes * 60)), "{text}");
        }
    }

    #[test]
    fn refused_duration_names_its_cause() {
        for (text, cause) in [
            ("86,400s", "ambiguous"),
            ("1,000d", "ambiguous"),
            ("1M", "minutes or months"),
            ("1 month", "no fixed length"),
            ("P1M", "no fixed length"),
            ("monthly", "no fixed length"),
            ("2 Tage", "unknown unit"),
            ("86 400s", "separator"),
            ("1,000,000ms", "separator"),
            ("30m1h", "largest first"),
            ("99999999999999999999d", "too long"),
            ("-1.5d", "negative"),
            ("1h30", "a number and a unit"),
        ] {
            let result = duration(text);
            assert!(
                result.as_ref().is_err_and(|error| error.contains(cause)),
                "{text}: {result:?}"
            );
        }
    }

    #[test]
    fn bare_number_is_seconds_as_in_flock() {
        for (text, millis) in [("10", 10_000), ("0.5", 500), ("0", 0), ("300ms", 300)] {
            assert_eq!(duration_or_seconds(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for bad in ["", "soon", "-1", "inf", "NaN", "1e300"] {
            assert!(duration_or_seconds(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn duration_range_must_be_ascending() {
        assert_eq!(duration_range("1s..2s"), Ok((Duration::from_secs(1), Duration::from_secs(2))));
        assert_eq!(duration_range("3s"), Ok((Duration::from_secs(3), Duration::from_secs(3))));
        assert!(duration_range("2s..1s").is_err());
        assert!(duration_range("0s..1s").is_err());
    }

    #[test]
    fn leases_have_bounds() {
        assert!(ttl("1s").is_ok());
        for bad in ["5ms", "1000d", "0"] {
            let error = ttl(bad).unwrap_err();
            assert!(error.contains("10ms to 1d"), "{error}");
        }
    }

    #[test]
    fn lease_is_fixed_ttl_or_range() {
        let ms = Duration::from_millis;
        assert_eq!(lease("5s").map(ttl_bounds), Ok(ms(5000)..=ms(5000)));
        assert_eq!(lease("300ms..5s").map(ttl_bounds), Ok(ms(300)..=ms(5000)));
        for (bad, expected) in [("5s..300ms", "exceed"), ("1ms..1s", "10ms"), ("1s..", "a number")]
        {
            let error = lease(bad).unwrap_err();
            assert!(error.contains(expected), "{bad}: {error}");
        }
    }

    #[test]
    fn drift_parses_percent_and_ppm() {
        assert_eq!(drift("1%"), Ok(Drift::from_ppm(10_000)));
        assert_eq!(drift("0.05%"), Ok(Drift::from_ppm(500)));
        assert_eq!(drift("500ppm"), Ok(Drift::from_ppm(500)));
        for bad in ["1", "21%", "-1%", "x%", "NaN%"] {
            assert!(drift(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn parses_named_addresses() {
        let (name, address) = named_address("n1=10.0.0.1:7400").unwrap();
        assert_eq!((name.as_str(), address.as_str()), ("n1", "10.0.0.1:7400"));
        assert!(named_address("n1=[::1]:7400").is_ok());
        for bad in ["n1", "=h:1", "n1=h", "n1=h:99999", "n 1=h:1", "n1=::1:7400", "n1=:7400"] {
            assert!(named_address(bad).is_err(), "{bad}");
        }
        for bad in ["n1=h:1", "h/x:1", "me@h:1", "a b:1"] {
            assert!(host_port(bad).is_err(), "{bad}");
        }
        for good in ["n1=h:1", "h:1", " h:1"] {
            assert_eq!(contact(good).as_deref(), Ok("h:1"), "{good}");
        }
    }
}
