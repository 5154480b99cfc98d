//! A minimal etcd client, and a real etcd server to compare against.

use std::{collections::BTreeMap, fs, path::Path};

use serde_json::{Value, json};
use tenure_testkit::servers;

use super::{
    Cluster,
    web::{HttpResponse, format_request, send_raw},
    wrapper::make_executable,
};

/// The address of a node's etcd-compatible listener.
pub(crate) fn etcd_addr(cluster: &Cluster, node: &str) -> String {
    let url = cluster.journal.wait_until("etcd listener address", |lines| {
        let mut lines = lines.iter().rev();
        let line = lines.find(|line| line.event == "etcd_started" && line.node == node)?;
        Some(line.text("url").to_owned())
    });
    url.split_once("://").expect("a scheme").1.to_owned()
}

/// A real single-member etcd. Killed on drop.
pub(crate) struct Etcd {
    _server: servers::Etcd,
    pub(crate) address: String,
}

impl Etcd {
    /// Starts Debian's etcd, version 3.4.
    pub(crate) fn start(dir: &Path) -> Self {
        Self::run(Path::new("etcd"), &dir.join("etcd"))
    }

    /// Like `start`, on the same data directory but without the JSON gateway. Debian's etcd also
    /// disables the gateway when it is started with a config file.
    pub(crate) fn start_without_json(dir: &Path) -> Self {
        let program = dir.join("etcd-without-json");
        fs::write(&program, "#!/bin/sh\nexec etcd --enable-grpc-gateway=false \"$@\"\n").unwrap();
        make_executable(&program);
        Self::run(&program, &dir.join("etcd"))
    }

    /// Starts etcd 3.7, which `cargo xtask test` downloads.
    pub(crate) fn start_v3_7(dir: &Path) -> Self {
        let program = "../../target/servers/etcd-3.7.2";
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join(program);
        Self::run(&program, &dir.join("etcd-3.7"))
    }

    fn run(program: &Path, dir: &Path) -> Self {
        fs::create_dir_all(dir).unwrap();
        // Keep etcd's default timing, which determines its shortest lease.
        let server = servers::Etcd::start_cluster(program, dir, 1, None).unwrap();
        Self { address: format!("127.0.0.1:{}", server.port()), _server: server }
    }
}

/// Sends a raw request and returns the response's status and body.
pub(crate) fn send_raw_request(address: &str, request: &str) -> Option<(u16, String)> {
    let response = HttpResponse::read(send_raw(address, request).ok()?)?;
    Some((response.status, response.text))
}

pub(crate) fn post_request(path: &str, body: &Value) -> String {
    format_request(&format!("POST /v3/{path}"), &body.to_string())
}

/// Calls etcd's JSON interface.
#[track_caller]
pub(crate) fn post(address: &str, path: &str, body: &Value) -> (u16, Value) {
    let response = send_raw_request(address, &post_request(path, body));
    let (status, text) = response.unwrap_or_else(|| panic!("no response to {path} {body}"));
    let first_line = text.lines().next().unwrap_or_default();
    (status, serde_json::from_str(first_line).unwrap_or_else(|_| json!({ "text": text })))
}

/// Like `post`, but fails the test unless the call succeeds.
#[track_caller]
pub(crate) fn post_ok(address: &str, path: &str, body: &Value) -> Value {
    let (status, response) = post(address, path, body);
    assert_eq!(status, 200, "{path}: {response}");
    response
}

/// Encodes `text` as base64, which is how etcd's JSON API represents bytes.
pub(crate) fn base64(text: &str) -> String {
    base64::Engine::encode(&base64::prelude::BASE64_STANDARD, text)
}

/// Numbers revisions in order of first appearance, so that the responses of two servers can be
/// compared.
#[derive(Debug, Default)]
pub(crate) struct Revisions(BTreeMap<String, usize>);

impl Revisions {
    /// Drops the header from a response and replaces revisions with `@N` placeholders.
    pub(crate) fn normalize(&mut self, value: Value) -> Value {
        match value {
            Value::Object(fields) => {
                let fields = fields.into_iter().filter(|(name, _)| name != "header");
                let fields = fields.map(|(name, value)| match value {
                    Value::String(number) if name.ends_with("revision") || name == "rev" => {
                        let next = self.0.len() + 1;
                        let ordinal = *self.0.entry(number).or_insert(next);
                        (name, json!(format!("@{ordinal}")))
                    }
                    value => (name, self.normalize(value)),
                });
                Value::Object(fields.collect())
            }
            Value::Array(items) => items.into_iter().map(|value| self.normalize(value)).collect(),
            value => value,
        }
    }

    /// Replaces a request's `@N` placeholders with this server's revisions, and base64-encodes its
    /// byte fields.
    pub(crate) fn denormalize(&self, value: &Value) -> Value {
        match value {
            Value::Object(fields) => {
                let convert = |(name, value): (&String, &Value)| match value {
                    Value::String(text)
                        if ["key", "range_end", "value", "name"].contains(&&**name) =>
                    {
                        (name.clone(), json!(base64(text)))
                    }
                    value => (name.clone(), self.denormalize(value)),
                };
                Value::Object(fields.iter().map(convert).collect())
            }
            Value::Array(items) => items.iter().map(|value| self.denormalize(value)).collect(),
            Value::String(text) if text.starts_with('@') => {
                let entry = self.0.iter().find(|(_, entry)| format!("@{entry}") == *text);
                entry.map_or(json!("0"), |(number, _)| json!(number))
            }
            value => value.clone(),
        }
    }
}
