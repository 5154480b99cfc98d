//! An HTTP resource that ignores fencing tokens and executes every request, and a client for it.

use std::{
    io::{BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{
        Arc, Condvar, Mutex,
        mpsc::{Receiver, Sender, channel},
    },
};

use super::{
    TIMEOUT,
    web::{HttpResponse, read_body, read_head, send_raw},
};

/// A request that the resource has executed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HandledRequest {
    pub(crate) path: String,
    pub(crate) head: String,
    pub(crate) body: String,
}

/// A mock upstream. The path prefix selects its behaviour: `/hold` executes the request but delays
/// the response until [`MockUpstream::release`], `/leave` closes without responding, `/echo` returns
/// the body, and `/early` starts to respond before it has read the body.
#[derive(Debug)]
pub(crate) struct MockUpstream {
    pub(crate) address: String,
    inner: Arc<Inner>,
    events: Receiver<String>,
}

#[derive(Debug, Default)]
struct Inner {
    handled: Mutex<Vec<HandledRequest>>,
    released: Mutex<bool>,
    on_release: Condvar,
}

impl MockUpstream {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let inner = Arc::<Inner>::default();
        let (event_tx, events) = channel();
        let shared = Arc::clone(&inner);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let inner = Arc::clone(&shared);
                let event_tx = event_tx.clone();
                std::thread::spawn(move || inner.serve(&stream, &event_tx));
            }
        });
        Self { address, inner, events }
    }

    /// The requests executed so far, in order.
    pub(crate) fn handled(&self) -> Vec<HandledRequest> {
        self.inner.handled.lock().unwrap().clone()
    }

    /// The bodies of the executed requests for `path`.
    pub(crate) fn bodies(&self, path: &str) -> Vec<String> {
        self.handled()
            .into_iter()
            .filter(|request| request.path == path)
            .map(|request| request.body)
            .collect()
    }

    /// Waits for an event: `begun PATH`, `done PATH` or `broken PATH`.
    #[track_caller]
    pub(crate) fn wait_for(&self, expected: &str) {
        loop {
            match self.events.recv_timeout(TIMEOUT) {
                Ok(event) if event == expected => return,
                Ok(_) => {}
                Err(_) => panic!("the resource did not report {expected}"),
            }
        }
    }

    /// Sends the responses to all `/hold` requests.
    pub(crate) fn release(&self) {
        *self.inner.released.lock().unwrap() = true;
        self.inner.on_release.notify_all();
    }
}

impl Inner {
    fn serve(&self, stream: &TcpStream, event_tx: &Sender<String>) {
        let mut reader = BufReader::new(stream);
        let Some(head) = read_head(&mut reader) else { return };
        let path = head.split(' ').nth(1).unwrap_or_default().to_owned();
        let _ = event_tx.send(format!("begun {path}"));
        let mut writer = stream;
        let is_early = path.starts_with("/early");
        if is_early {
            let _ = writer.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n");
        }
        let Some(body) = read_body(&mut reader, &head) else {
            let _ = event_tx.send(format!("broken {path}"));
            return;
        };
        self.handled.lock().unwrap().push(HandledRequest {
            path: path.clone(),
            head,
            body: body.clone(),
        });
        let _ = event_tx.send(format!("done {path}"));
        if path.starts_with("/hold") {
            let released = self.released.lock().unwrap();
            drop(self.on_release.wait_while(released, |released| !*released).unwrap());
        }
        if path.starts_with("/leave") {
            return;
        }
        let reply = if path.starts_with("/echo") { body.as_str() } else { "done" };
        let length = reply.len();
        let text = if is_early {
            reply.to_owned()
        } else {
            format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nX-Mine: yes\r\n\r\n{reply}")
        };
        let _ = writer.write_all(text.as_bytes());
    }
}

impl HttpResponse {
    /// The code of the proxy's problem response. Asserts that the `tenure-fence` header matches.
    #[track_caller]
    pub(crate) fn code(&self) -> String {
        assert!(self.head.contains("application/problem+json"), "{self:?}");
        let code = self.json()["code"].as_str().unwrap().to_owned();
        assert!(self.head.contains(&format!("tenure-fence: {code}")), "{self:?}");
        code
    }
}

/// A request on its own connection.
#[derive(Debug)]
pub(crate) struct Request {
    stream: TcpStream,
}

impl Request {
    /// Sends the request line and headers.
    pub(crate) fn begin(address: &str, line: &str, headers: &str, length: usize) -> Self {
        let text = format!(
            "{line} HTTP/1.1\r\nHost: resource\r\nContent-Length: {length}\r\n{headers}\r\n"
        );
        Self { stream: send_raw(address, &text).unwrap() }
    }

    pub(crate) fn send(&mut self, body: &str) {
        self.stream.write_all(body.as_bytes()).unwrap();
    }

    /// Reads the start of the response and asserts that it equals `prefix`.
    #[track_caller]
    pub(crate) fn expect_prefix(&self, prefix: &str) {
        let mut received = vec![0; prefix.len()];
        (&self.stream).read_exact(&mut received).expect("the start of a response");
        assert_eq!(String::from_utf8_lossy(&received), prefix);
    }

    #[track_caller]
    pub(crate) fn response(self) -> HttpResponse {
        HttpResponse::read(self.stream).expect("a response")
    }
}

/// Sends a PUT with a fencing token and returns the response.
#[track_caller]
pub(crate) fn put(address: &str, path: &str, token: u64, body: &str) -> HttpResponse {
    begin_put(address, path, token, body).response()
}

/// Sends a PUT with a fencing token without reading the response.
pub(crate) fn begin_put(address: &str, path: &str, token: u64, body: &str) -> Request {
    let headers = format!("Tenure-Token: {token}\r\n");
    let mut request = Request::begin(address, &format!("PUT {path}"), &headers, body.len());
    request.send(body);
    request
}
