//! The port for HTTP, as any program speaks to it.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    time::Instant,
};

use serde_json::Value;

use super::{Cluster, PATIENCE};

/// An address that answers HTTP.
#[derive(Debug, Clone)]
pub(crate) struct Web(pub(crate) String);

/// An answer.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) text: String,
}

impl Page {
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The data, provided that it went well.
    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        self.json()
    }

    /// A message with all its parts; gives the word for programs.
    #[track_caller]
    pub(crate) fn problem(&self, status: u16) -> String {
        let told = self.json();
        assert_eq!((self.status, &told["status"]), (status, &Value::from(status)), "{self:?}");
        assert!(self.head.contains("application/problem+json"), "{self:?}");
        for part in ["title", "detail", "next"] {
            assert!(!told[part].as_str().unwrap().is_empty(), "{part}: {self:?}");
        }
        told["code"].as_str().unwrap().to_owned()
    }
}

impl Web {
    /// The port for HTTP of a node.
    #[track_caller]
    pub(crate) fn of(cluster: &Cluster, node: &str) -> Self {
        let started = cluster.journal.wait_until("address for HTTP", |lines| {
            let mut lines = lines.iter().rev();
            lines.find(|line| line.event == "node_started" && line.node == node).cloned()
        });
        Self::at(started.text("http"))
    }

    pub(crate) fn at(url: &str) -> Self {
        Self(url.trim_start_matches("http://").trim_end_matches('/').to_owned())
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.0)
    }

    /// Sends a request as it is, and gives the connection.
    #[track_caller]
    pub(crate) fn send(&self, first: &str, headers: &str, body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.0).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let length = body.len();
        // An answer to this version has no pieces, and ends with its connection.
        let request =
            format!("{first} HTTP/1.0\r\nContent-Length: {length}\r\n{headers}\r\n{body}");
        stream.write_all(request.as_bytes()).unwrap();
        stream
    }

    #[track_caller]
    pub(crate) fn ask(&self, first: &str, headers: &str, body: &str) -> Page {
        let mut all = String::new();
        self.send(first, headers, body).read_to_string(&mut all).unwrap();
        let (head, text) = all.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{first}: {all:?}"));
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        Page { status: status.unwrap(), head: head.to_lowercase(), text: text.to_owned() }
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Page {
        self.ask(&format!("GET {path}"), "", "")
    }

    /// Asks until the answer has this status.
    #[track_caller]
    pub(crate) fn becomes(&self, path: &str, status: u16) {
        let begun = Instant::now();
        while self.get(path).status != status {
            assert!(begun.elapsed() < PATIENCE, "{path} is never answered with {status}");
        }
    }

    #[track_caller]
    pub(crate) fn post(&self, path: &str, body: &str) -> Page {
        self.ask(&format!("POST {path}"), "Content-Type: application/json\r\n", body)
    }

    /// Follows events, behind the one with this number if there is any.
    #[track_caller]
    pub(crate) fn follow(&self, path: &str, last: &str) -> Events {
        let last = match last {
            "" => String::new(),
            last => format!("Last-Event-ID: {last}\r\n"),
        };
        Events { lines: BufReader::new(self.send(&format!("GET {path}"), &last, "")), id: last }
    }
}

/// Server-sent events.
#[derive(Debug)]
pub(crate) struct Events {
    lines: BufReader<TcpStream>,
    /// The number of the last one.
    pub(crate) id: String,
}

impl Events {
    /// The next event.
    #[track_caller]
    pub(crate) fn next(&mut self) -> Value {
        loop {
            let mut line = String::new();
            assert!(self.lines.read_line(&mut line).unwrap() > 0, "the events ended");
            if let Some(id) = line.strip_prefix("id: ") {
                id.trim_end().clone_into(&mut self.id);
            }
            if let Some(data) = line.strip_prefix("data: ") {
                return serde_json::from_str(data).unwrap();
            }
        }
    }

    /// The next one of this kind about this election.
    #[track_caller]
    pub(crate) fn wait(&mut self, event: &str, election: &str) -> Value {
        loop {
            let next = self.next();
            if next["event"] == event && next["election"] == election {
                return next;
            }
        }
    }
}
