//! Clients of etcd against our port, and a real etcd to compare with.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{Cluster, PATIENCE, ports::free_address};

/// Where a node of ours serves clients of etcd.
pub(crate) fn port_of(cluster: &Cluster, node: &str) -> String {
    let url = cluster.journal.wait_until("port for clients of etcd", |lines| {
        let mut lines = lines.iter().rev();
        let line = lines.find(|line| line.event == "etcd_started" && line.node == node)?;
        Some(line.text("url").to_owned())
    });
    url.split_once("://").expect("a scheme").1.to_owned()
}

/// A real etcd, alone. It is killed when this is dropped.
pub(crate) struct Etcd {
    process: Child,
    pub(crate) address: String,
}

impl Etcd {
    /// Debian's, which is 3.4.
    pub(crate) fn start(dir: &Path) -> Self {
        Self::run(Path::new("etcd"), &dir.join("etcd"), "true")
    }

    /// Like `start`, with the data of an earlier start and without the JSON interface: Debian's
    /// etcd has none either when it is started with a file of settings.
    pub(crate) fn start_without_json(dir: &Path) -> Self {
        Self::run(Path::new("etcd"), &dir.join("etcd"), "false")
    }

    /// 3.7, which `cargo xtask test` fetches.
    pub(crate) fn start_later(dir: &Path) -> Self {
        let program = "../../target/servers/etcd-3.7.2";
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join(program);
        Self::run(&program, &dir.join("etcd-3.7"), "true")
    }

    fn run(program: &Path, data: &Path, json: &str) -> Self {
        let (address, peer) = (free_address(), free_address());
        let (client, peer) = (format!("http://{address}"), format!("http://{peer}"));
        let mut command = Command::new(program);
        command.arg("--data-dir").arg(data).args(["--name", "n1"]);
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &format!("n1={peer}")]);
        command.arg(format!("--enable-grpc-gateway={json}"));
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let etcd = Self { process, address };
        let deadline = Instant::now() + PATIENCE;
        while !get(&etcd.address, "/health").is_some_and(|health| health["health"] == "true") {
            assert!(Instant::now() < deadline, "etcd does not start");
            std::thread::sleep(Duration::from_millis(50));
        }
        etcd
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A whole answer: its status and its body.
pub(crate) fn exchange(address: &str, request: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    read_answer(&mut BufReader::new(stream))
}

fn read_answer(reader: &mut impl BufRead) -> Option<(u16, String)> {
    let (status, length) = read_head(reader)?;
    let mut body = Vec::new();
    match length {
        Some(length) => {
            body.resize(length, 0);
            reader.read_exact(&mut body).ok()?;
        }
        None => {
            while let Some(mut chunk) = read_chunk(reader) {
                body.append(&mut chunk);
            }
        }
    }
    Some((status, String::from_utf8(body).ok()?))
}

/// The status, and the length of the body when it is known.
pub(crate) fn read_head(reader: &mut impl BufRead) -> Option<(u16, Option<usize>)> {
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let status = line.split(' ').nth(1)?.parse().ok()?;
    let mut length = None;
    loop {
        line.clear();
        reader.read_line(&mut line).ok()?;
        if line.trim().is_empty() {
            return Some((status, length));
        }
        // As those clients look for it that read the head by themselves.
        length =
            line.strip_prefix("Content-Length: ").map(|it| it.trim().parse().unwrap()).or(length);
    }
}

pub(crate) fn read_chunk(reader: &mut impl BufRead) -> Option<Vec<u8>> {
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let length = usize::from_str_radix(line.trim(), 16).ok()?;
    let mut chunk = vec![0; length + 2];
    reader.read_exact(&mut chunk).ok()?;
    chunk.truncate(length);
    (length > 0).then_some(chunk)
}

pub(crate) fn get(address: &str, path: &str) -> Option<Value> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    serde_json::from_str(&exchange(address, &request)?.1).ok()
}

pub(crate) fn post_request(path: &str, body: &Value) -> String {
    let body = body.to_string();
    let length = body.len();
    format!(
        "POST /v3/{path} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    )
}

/// Calls etcd's JSON interface.
#[track_caller]
pub(crate) fn post(address: &str, path: &str, body: &Value) -> (u16, Value) {
    let answer = exchange(address, &post_request(path, body));
    let (status, text) = answer.unwrap_or_else(|| panic!("no answer to {path} {body}"));
    let last = text.lines().next().unwrap_or_default();
    (status, serde_json::from_str(last).unwrap_or_else(|_| json!({ "text": text })))
}

/// Like `post`, but fails the test unless the call succeeds.
#[track_caller]
pub(crate) fn ask(address: &str, path: &str, body: &Value) -> Value {
    let (status, answer) = post(address, path, body);
    assert_eq!(status, 200, "{path}: {answer}");
    answer
}

/// A text in base64, as bytes travel in JSON.
pub(crate) fn base64(text: &str) -> String {
    const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let letters = text.as_bytes().chunks(3).flat_map(|three| {
        let bits = three.iter().fold(0_u32, |bits, byte| bits << 8 | u32::from(*byte));
        let bits = bits << (8 * (3 - three.len()));
        (0..4).map(move |at| match at <= three.len() {
            true => char::from(LETTERS[(bits >> (18 - 6 * at) & 63) as usize]),
            false => '=',
        })
    });
    letters.collect()
}

/// Numbers of revisions, by the order in which they were first said: what two servers have in
/// common.
#[derive(Debug, Default)]
pub(crate) struct Revisions(BTreeMap<String, usize>);

impl Revisions {
    /// An answer without what is every server's own.
    pub(crate) fn common(&mut self, value: Value) -> Value {
        match value {
            Value::Object(fields) => {
                let fields = fields.into_iter().filter(|(name, _)| name != "header");
                let fields = fields.map(|(name, value)| match value {
                    Value::String(number) if name.ends_with("revision") || name == "rev" => {
                        let next = self.0.len() + 1;
                        let known = *self.0.entry(number).or_insert(next);
                        (name, json!(format!("@{known}")))
                    }
                    value => (name, self.common(value)),
                });
                Value::Object(fields.collect())
            }
            Value::Array(all) => all.into_iter().map(|value| self.common(value)).collect(),
            value => value,
        }
    }

    /// A request in the numbers of this server, and with bytes as they travel.
    pub(crate) fn own(&self, value: &Value) -> Value {
        match value {
            Value::Object(fields) => {
                let own = |(name, value): (&String, &Value)| match value {
                    Value::String(text)
                        if ["key", "range_end", "value", "name"].contains(&&**name) =>
                    {
                        (name.clone(), json!(base64(text)))
                    }
                    value => (name.clone(), self.own(value)),
                };
                Value::Object(fields.iter().map(own).collect())
            }
            Value::Array(all) => all.iter().map(|value| self.own(value)).collect(),
            Value::String(text) if text.starts_with('@') => {
                let known = self.0.iter().find(|(_, known)| format!("@{known}") == *text);
                known.map_or(json!("0"), |(number, _)| json!(number))
            }
            value => value.clone(),
        }
    }
}
