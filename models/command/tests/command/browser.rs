//! A headless Chromium, driven through its debugging protocol.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

/// Defined for every script. `expect` throws unless something is true.
const PRELUDE: &str = "const expect = (truth, what) => { if (!truth) throw new Error(what); };";

/// A browser with one page.
pub(super) struct Browser {
    process: Child,
    answers: BufReader<ChildStdout>,
    /// The id of the page's session, once there is a page.
    session: Option<Value>,
    requests: u64,
    is_loaded: bool,
    _profile: TempDir,
}

impl Browser {
    /// Starts `chromium`, or the browser that the variable `CHROMIUM` names.
    pub(super) fn start() -> Self {
        let profile = tempfile::tempdir().unwrap();
        let named = std::env::var("CHROMIUM");
        // The browser reads its requests from descriptor 3, and answers on descriptor 4.
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$@" 3<&0 4>&1 >/dev/null 2>&1"#, "sh"]);
        command.arg(named.as_deref().unwrap_or("chromium")).args([
            "--headless",
            "--disable-gpu",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--allow-file-access-from-files",
            "--remote-debugging-pipe",
        ]);
        command.args((profile.path().metadata().unwrap().uid() == 0).then_some("--no-sandbox"));
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut browser = Self {
            answers: BufReader::new(process.stdout.take().unwrap()),
            process,
            session: None,
            requests: 0,
            is_loaded: false,
            _profile: profile,
        };
        let page = browser.ask("Target.createTarget", json!({ "url": "about:blank" }));
        let target = json!({ "targetId": page["targetId"], "flatten": true });
        browser.session = Some(browser.ask("Target.attachToTarget", target)["sessionId"].take());
        browser.ask("Page.enable", json!({}));
        browser.ask("Runtime.enable", json!({}));
        let screen =
            json!({ "width": 1280, "height": 720, "deviceScaleFactor": 1, "mobile": false });
        browser.ask("Emulation.setDeviceMetricsOverride", screen);
        browser
    }

    /// Loads a page, which must be another document than the present one.
    pub(super) fn open(&mut self, url: &str) {
        self.ask("Page.navigate", json!({ "url": url }));
        self.is_loaded = false;
        let state = json!({ "expression": "document.readyState" });
        self.is_loaded |= self.ask("Runtime.evaluate", state)["result"]["value"] == "complete";
        while !self.is_loaded {
            self.receive();
        }
    }

    /// Runs the body of an asynchronous function in the page, and returns its result. Panics if the
    /// script throws, or if the page itself has thrown meanwhile.
    #[track_caller]
    pub(super) fn run(&mut self, script: &str) -> Value {
        let expression = format!("(async () => {{ {PRELUDE}\n{script}\n}})()");
        let request =
            json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let mut answer = self.ask("Runtime.evaluate", request);
        let thrown = &answer["exceptionDetails"]["exception"]["description"];
        assert!(answer["exceptionDetails"].is_null(), "{thrown}");
        answer["result"]["value"].take()
    }

    /// Takes a screenshot of the page, and returns it as a `data:` URL.
    pub(super) fn screenshot(&mut self) -> String {
        let answer = self.ask("Page.captureScreenshot", json!({ "format": "png" }));
        format!("data:image/png;base64,{}", answer["data"].as_str().unwrap())
    }

    fn ask(&mut self, method: &str, parameters: Value) -> Value {
        self.requests += 1;
        let mut request = json!({ "id": self.requests, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        let requests = self.process.stdin.as_mut().unwrap();
        requests
            .write_all(format!("{request}\0").as_bytes())
            .unwrap();
        loop {
            let mut message = self.receive();
            if message["id"] == self.requests {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
        }
    }

    fn receive(&mut self) -> Value {
        let mut bytes = Vec::new();
        self.answers.read_until(0, &mut bytes).unwrap();
        assert!(
            bytes.pop().is_some(),
            "Chromium is on the path, or CHROMIUM names a browser"
        );
        let message: Value = serde_json::from_slice(&bytes).unwrap();
        assert!(message["method"] != "Runtime.exceptionThrown", "{message}");
        self.is_loaded |= message["method"] == "Page.loadEventFired";
        message
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The browser ends, with all its processes, when its pipe is closed.
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}
