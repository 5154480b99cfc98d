//! Small things that appear on command lines: durations, drift, lists of nodes.

use std::{ops::RangeInclusive, path::PathBuf, time::Duration};

use jiff::{Span, SpanRelativeTo};
use tenure_core::{
    NodeName,
    timing::{Drift, Ttl, adaptive::TtlRange},
};

/// A value without blanks, line ends, a byte order mark and one pair of quotes around it.
pub fn trimmed(text: &str) -> &str {
    let around = |it: char| it.is_whitespace() || it == '\u{feff}';
    let text = text.trim_matches(around);
    let inner =
        ['"', '\''].iter().find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote));
    inner.unwrap_or(text).trim_matches(around)
}

/// A directory that the environment names.
pub fn directory(variable: &str) -> Option<PathBuf> {
    let given = std::env::var_os(variable).map(PathBuf::from)?;
    let text = given.to_str().map(|text| PathBuf::from(trimmed(text)));
    Some(text.unwrap_or(given)).filter(|path| !path.as_os_str().is_empty())
}

/// A duration with a unit, for example `300ms`, `5s`, `1m 30s`, `2d` or `1 day`. Nothing needs no
/// unit. Days and weeks have no other length in UTC than so many hours.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = trimmed(text);
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let span = text.parse::<Span>();
    let length = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    let length = length.map_err(|_| {
        format!("{text:?} is not a duration: give a number and a unit, like 300ms, 5s or 2m")
    })?;
    Duration::try_from(length).map_err(|_| format!("{text:?} is negative"))
}

/// Like [`duration`], but a number without a unit counts seconds, as with `flock -w`.
pub fn or_seconds(text: &str) -> Result<Duration, String> {
    let seconds = trimmed(text).parse::<f64>().ok();
    let seconds = seconds.and_then(|number| Duration::try_from_secs_f64(number).ok());
    seconds.map_or_else(|| duration(text), Ok)
}

/// A duration above zero.
pub fn some_time(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err(format!("{text:?} is zero: give a longer time, like 300ms or 5s")),
        more => Ok(more),
    }
}

/// Two durations, the shorter one first, for example `1s..30s`.
pub fn span(text: &str) -> Result<(Duration, Duration), String> {
    let (from, to) = text.split_once("..").unwrap_or((text, text));
    let (from, to) = (some_time(from)?, some_time(to)?);
    if from > to {
        Err(format!("{text:?} must name the shorter time first"))
    } else {
        Ok((from, to))
    }
}

/// The length of a lease.
pub fn ttl(text: &str) -> Result<Ttl, String> {
    let length = duration(text)?;
    Ttl::new(length).map_err(|_| format!("{text:?} is not a valid lease: give 10ms to 1d"))
}

/// The length of a lease, or the bounds between which it adapts, for example `5s` or
/// `300ms..5s`.
pub fn lease(text: &str) -> Result<TtlRange, String> {
    let Some((shortest, longest)) = text.split_once("..") else { return ttl(text).map(Into::into) };
    TtlRange::new(ttl(shortest)?, ttl(longest)?).map_err(|error| error.to_string())
}

/// The bounds, as the library takes them.
pub fn bounds(lease: TtlRange) -> RangeInclusive<Duration> {
    lease.shortest().get()..=lease.longest().get()
}

/// Bound on the error of clock rates, for example `1%`, `0.05%` or `500ppm`.
pub fn drift(text: &str) -> Result<Drift, String> {
    let text = text.trim();
    let (number, ppm) = if let Some(number) = text.strip_suffix("ppm") {
        (number, 1.0)
    } else if let Some(number) = text.strip_suffix('%') {
        (number, 10_000.0)
    } else {
        return Err(format!("{text:?} has no unit: give a percentage like 1%, or 500ppm"));
    };
    match number.trim().parse::<f64>().map(|number| number * ppm) {
        // The range makes the cast exact enough: parts per million up to 200 000.
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        Ok(ppm) if (0.0..=200_000.0).contains(&ppm) => Ok(Drift::from_ppm(ppm.round() as u32)),
        Ok(_) => Err(format!("{text:?} is outside 0% to 20%")),
        Err(_) => Err(format!("{text:?} is not a percentage like 1%, or 500ppm")),
    }
}

/// A number of bytes, like `64KiB`, `100MiB` or `1GiB`.
pub fn size(text: &str) -> Result<u64, String> {
    let wrong = || format!("{text:?} is not a size like 64KiB, 100MiB or 1GiB");
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let factor: u64 = match unit.trim() {
        "" | "B" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        _ => return Err(wrong()),
    };
    let number: u64 = number.parse().map_err(|_| wrong())?;
    number.checked_mul(factor).ok_or_else(wrong)
}

/// A node and where it is, for example `n1=10.0.0.1:7400`.
pub fn node_at(text: &str) -> Result<(NodeName, String), String> {
    // Around a whole list, a quotation mark is at one end of its first and last entry.
    let text = trimmed(text).trim_matches(['"', '\'']);
    let (name, address) = text
        .split_once('=')
        .ok_or_else(|| format!("{text:?} is not NAME=HOST:PORT, like n1=10.0.0.1:7400"))?;
    let name = NodeName::new(name.trim()).map_err(|error| error.to_string())?;
    Ok((name, address_of(address)?))
}

/// An address with a port, for example `10.0.0.1:7400` or `[::1]:7400`.
pub fn address_of(text: &str) -> Result<String, String> {
    let text = text.trim();
    let wrong = || format!("{text:?} is not HOST:PORT, like 10.0.0.1:7400 or [::1]:7400");
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let bare_v6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
    // The name of a node before it is for lists of nodes.
    let named = host.contains(['=', '/', '@']) || host.contains(char::is_whitespace);
    if host.is_empty() || bare_v6 || named || port.parse::<u16>().is_err() {
        return Err(wrong());
    }
    Ok(text.to_owned())
}

/// A node to ask. In a list like that of --peers, its name stands before the address.
pub fn contact(text: &str) -> Result<String, String> {
    node_at(text).map(|(_, address)| address).or_else(|_| address_of(text))
}

/// The host of an address, without the brackets of IPv6.
pub fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_surrounds_a_value_is_no_part_of_it() {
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
        assert!(some_time("0s").is_err());
        for bad in ["5", "", "soon", "-1s", "5 parsecs", "1 month"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn seconds_need_no_unit_where_flock_has_none() {
        for (text, millis) in [("10", 10_000), ("0.5", 500), ("0", 0), ("300ms", 300)] {
            assert_eq!(or_seconds(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for bad in ["", "soon", "-1", "inf", "NaN", "1e300"] {
            assert!(or_seconds(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn spans_go_upwards() {
        assert_eq!(span("1s..2s"), Ok((Duration::from_secs(1), Duration::from_secs(2))));
        assert_eq!(span("3s"), Ok((Duration::from_secs(3), Duration::from_secs(3))));
        assert!(span("2s..1s").is_err());
        assert!(span("0s..1s").is_err());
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
    fn a_lease_is_one_length_or_two() {
        let ms = Duration::from_millis;
        assert_eq!(lease("5s").map(bounds), Ok(ms(5000)..=ms(5000)));
        assert_eq!(lease("300ms..5s").map(bounds), Ok(ms(300)..=ms(5000)));
        for (bad, why) in [("5s..300ms", "longer"), ("1ms..1s", "10ms"), ("1s..", "a number")] {
            let error = lease(bad).unwrap_err();
            assert!(error.contains(why), "{bad}: {error}");
        }
    }

    #[test]
    fn drift_is_a_share() {
        assert_eq!(drift("1%"), Ok(Drift::from_ppm(10_000)));
        assert_eq!(drift("0.05%"), Ok(Drift::from_ppm(500)));
        assert_eq!(drift("500ppm"), Ok(Drift::from_ppm(500)));
        for bad in ["1", "21%", "-1%", "x%", "NaN%"] {
            assert!(drift(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn nodes_are_names_with_addresses() {
        let (name, address) = node_at("n1=10.0.0.1:7400").unwrap();
        assert_eq!((name.as_str(), address.as_str()), ("n1", "10.0.0.1:7400"));
        assert!(node_at("n1=[::1]:7400").is_ok());
        for bad in ["n1", "=h:1", "n1=h", "n1=h:99999", "n 1=h:1", "n1=::1:7400", "n1=:7400"] {
            assert!(node_at(bad).is_err(), "{bad}");
        }
        for bad in ["n1=h:1", "h/x:1", "me@h:1", "a b:1"] {
            assert!(address_of(bad).is_err(), "{bad}");
        }
        for good in ["n1=h:1", "h:1", " h:1"] {
            assert_eq!(contact(good).as_deref(), Ok("h:1"), "{good}");
        }
    }
}
