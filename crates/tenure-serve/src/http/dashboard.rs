//! Files in this program: the page for people, which loads nothing from anywhere else, what
//! describes this port, and what monitoring takes.

use hyper::{Response, StatusCode, header::HeaderValue};

use super::body::{Body, whole};
use crate::metrics::{ALERTS, GRAFANA};

/// Files by name, with their types.
const FILES: [(&str, &str, &str); 11] = [
    ("index.html", "text/html; charset=utf-8", include_str!("dashboard/index.html")),
    ("dashboard.css", "text/css; charset=utf-8", include_str!("dashboard/dashboard.css")),
    ("dashboard.js", "text/javascript; charset=utf-8", include_str!("dashboard/dashboard.js")),
    ("model.js", "text/javascript; charset=utf-8", include_str!("dashboard/model.js")),
    ("pages.js", "text/javascript; charset=utf-8", include_str!("dashboard/pages.js")),
    ("pictures.js", "text/javascript; charset=utf-8", include_str!("dashboard/pictures.js")),
    ("work.js", "text/javascript; charset=utf-8", include_str!("dashboard/work.js")),
    ("icon.svg", "image/svg+xml", include_str!("dashboard/icon.svg")),
    ("openapi.json", "application/json", include_str!("openapi.json")),
    ("alerts.yml", "application/yaml", ALERTS),
    ("grafana.json", "application/json", GRAFANA),
];

/// Whatever a name holds: nothing is run or loaded but these files, no page shows this one inside
/// itself, and no other site learns that it was open.
const RULES: [(&str, &str); 3] = [
    ("content-security-policy", "default-src 'self'; frame-ancestors 'none'; form-action 'self'"),
    ("referrer-policy", "no-referrer"),
    ("x-frame-options", "DENY"),
];

pub(super) fn file(name: &str) -> Option<Response<Body>> {
    let (_, kind, text) = FILES.iter().find(|(known, ..)| *known == name)?;
    Some(page(kind, text))
}

/// A file of this program, under the rules for all pages.
pub(super) fn page(kind: &'static str, text: &'static str) -> Response<Body> {
    let mut response = whole(StatusCode::OK, kind, text);
    for (name, value) in RULES {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_small_and_loads_nothing_from_elsewhere() {
        let page = &FILES[..8];
        assert!(page.iter().map(|(.., text)| text.len()).sum::<usize>() < 100 << 10);
        for (name, _, text) in page {
            // Neither is loaded: one names a namespace, the other stands in commands to copy.
            let text = text.replace("http://www.w3.org/", "").replace("tenure://", "");
            assert!(!text.contains("://") && !text.contains("innerHTML"), "{name}");
        }
    }
}
