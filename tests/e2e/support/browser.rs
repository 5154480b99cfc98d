//! A headless Chromium, driven through its remote debugging pipe.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    time::Instant,
};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::TIMEOUT;

/// A browser process with a single tab.
#[derive(Debug)]
pub(crate) struct Browser {
    process: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    session: Option<String>,
    last_id: u64,
    /// Errors reported by the page.
    errors: Vec<String>,
    _profile: TempDir,
}

impl Browser {
    #[track_caller]
    pub(crate) fn open(url: &str) -> Self {
        let profile = tempfile::tempdir().unwrap();
        // Chromium reads from file descriptor 3 and writes to 4.
        let mut command = Command::new("sh");
        command.args([
            "-c",
            r#"exec chromium "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#,
            "chromium",
            "--headless=new",
            "--remote-debugging-pipe",
            "--no-first-run",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "about:blank",
        ]);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        if rustix::process::geteuid().is_root() {
            command.arg("--no-sandbox");
        }
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("chromium");
        let stdin = process.stdin.take().unwrap();
        let stdout = process.stdout.take().unwrap();
        let mut browser = Self {
            process,
            stdin,
            stdout: BufReader::new(stdout),
            session: None,
            last_id: 0,
            errors: Vec::new(),
            _profile: profile,
        };
        let targets = browser.call("Target.getTargets", &json!({}));
        let mut targets = targets["targetInfos"].as_array().unwrap().iter();
        let page = targets.find(|target| target["type"] == "page").expect("a tab");
        let params = json!({ "targetId": page["targetId"], "flatten": true });
        let attached = browser.call("Target.attachToTarget", &params);
        browser.session = attached["sessionId"].as_str().map(str::to_owned);
        browser.call("Runtime.enable", &json!({}));
        browser.call("Log.enable", &json!({}));
        browser.call("Page.enable", &json!({}));
        browser.call("Page.navigate", &json!({ "url": url }));
        browser
    }

    #[track_caller]
    pub(crate) fn call(&mut self, method: &str, params: &Value) -> Value {
        self.last_id += 1;
        let mut request = json!({ "id": self.last_id, "method": method, "params": params });
        if let Some(session) = &self.session {
            request["sessionId"] = json!(session);
        }
        self.stdin.write_all(format!("{request}\0").as_bytes()).unwrap();
        loop {
            let mut bytes = Vec::new();
            self.stdout.read_until(0, &mut bytes).unwrap();
            assert_eq!(bytes.pop(), Some(0), "the browser exited");
            let mut message: Value = serde_json::from_slice(&bytes).unwrap();
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
            let is_error = message["method"] == "Runtime.exceptionThrown"
                || message["method"] == "Log.entryAdded"
                    && message["params"]["entry"]["level"] == "error";
            if is_error {
                self.errors.push(message["params"].to_string());
            }
        }
    }

    /// Evaluates an expression in the page.
    #[track_caller]
    pub(crate) fn eval(&mut self, script: &str) -> Value {
        let params = json!({ "expression": script, "awaitPromise": true, "returnByValue": true });
        let mut response = self.call("Runtime.evaluate", &params);
        assert!(response["exceptionDetails"].is_null(), "{script}: {response}");
        response["result"]["value"].take()
    }

    /// Waits until the page shows `text`.
    #[track_caller]
    pub(crate) fn wait_for_text(&mut self, text: &str) {
        self.wait_until(&format!("document.body?.innerText.includes({})", json!(text)));
    }

    /// Polls until a JavaScript expression is true.
    #[track_caller]
    pub(crate) fn wait_until(&mut self, condition: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while self.eval(&format!("Boolean({condition})")) != true {
            if Instant::now() > deadline {
                let page = self.eval("document.body?.innerText");
                panic!("timed out waiting for {condition}\n{}", page.as_str().unwrap_or_default());
            }
            self.eval("new Promise((done) => setTimeout(done, 25))");
        }
    }

    /// Simulates a key press.
    #[track_caller]
    pub(crate) fn press(&mut self, key: &str) {
        let text = match key {
            "Enter" => "\r",
            key if key.chars().count() == 1 => key,
            _ => "",
        };
        let code = match key {
            "Enter" => 13,
            "Tab" => 9,
            "Escape" => 27,
            _ => 0,
        };
        for (kind, text) in [("keyDown", text), ("keyUp", "")] {
            let mut event = json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code });
            if !text.is_empty() {
                event["text"] = json!(text);
            }
            self.call("Input.dispatchKeyEvent", &event);
        }
    }

    /// Simulates a mouse click on the first element that matches `selector`.
    #[track_caller]
    pub(crate) fn click(&mut self, selector: &str) {
        let center = self.eval(&format!(
            "(() => {{\
                const found = document.querySelector({});\
                found.scrollIntoView({{ block: 'center' }});\
                const box = found.getBoundingClientRect();\
                return [box.x + box.width / 2, box.y + box.height / 2];\
            }})()",
            json!(selector)
        ));
        for kind in ["mousePressed", "mouseReleased"] {
            let x = &center[0];
            let y = &center[1];
            let event = json!({ "type": kind, "x": x, "y": y, "button": "left", "clickCount": 1 });
            self.call("Input.dispatchMouseEvent", &event);
        }
    }

    /// The page's errors so far: uncaught exceptions and blocked resources.
    pub(crate) fn errors(&self) -> &[String] {
        &self.errors
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium's other processes exit when the pipe closes.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
