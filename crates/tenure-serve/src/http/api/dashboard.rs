//! Embedded files: the self-contained dashboard, the OpenAPI description, and the monitoring
//! configuration.

use hyper::{Response, StatusCode, header::HeaderValue};

use crate::{
    http::wire::{Body, full_response},
    metrics::{ALERTS, GRAFANA},
};

/// Name, content type and content of each file.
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

/// The dashboard shows arbitrary client-chosen names, so allow only these files to load or run,
/// forbid framing, and send no referrer.
const SECURITY_HEADERS: [(&str, &str); 3] = [
    ("content-security-policy", "default-src 'self'; frame-ancestors 'none'; form-action 'self'"),
    ("referrer-policy", "no-referrer"),
    ("x-frame-options", "DENY"),
];

pub(crate) fn file(name: &str) -> Option<Response<Body>> {
    let (_, content_type, text) = FILES.iter().find(|(known, ..)| *known == name)?;
    Some(page(content_type, text))
}

/// Serves an embedded file with the security headers.
pub(crate) fn page(content_type: &'static str, text: &'static str) -> Response<Body> {
    let mut response = full_response(StatusCode::OK, content_type, text);
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboard_is_small_and_self_contained() {
        let page = &FILES[..8];
        assert!(page.iter().map(|(.., text)| text.len()).sum::<usize>() < 100 << 10);
        for (name, _, text) in page {
            // Neither URL is fetched: one is an XML namespace, the other appears in example
            // commands.
            let text = text.replace("http://www.w3.org/", "").replace("tenure://", "");
            assert!(!text.contains("://") && !text.contains("innerHTML"), "{name}");
        }
    }
}
