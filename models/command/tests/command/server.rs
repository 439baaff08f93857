//! The Explorer's server, asked the questions of its page.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::Value;

use super::explorer::Explorer;
use super::model;

/// A running `explore`, which is asked without a browser.
pub(super) struct Server {
    _explorer: Explorer,
    address: String,
    /// The folder of the model with which it opens.
    pub(super) first: String,
}

impl Server {
    pub(super) fn start(arguments: &str) -> Self {
        let explorer = Explorer::start(arguments);
        let [address, first] = [2, 3].map(|at| explorer.url.split('/').nth(at).unwrap().to_owned());
        Self {
            _explorer: explorer,
            address,
            first,
        }
    }

    /// The answer at `/PATH`, or `None` if it says that a step is not possible.
    pub(super) fn try_ask(&self, path: &str) -> Option<String> {
        let mut connection = TcpStream::connect(&self.address).unwrap();
        let request = format!("GET /{path} HTTP/1.0\r\n\r\n");
        connection.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        connection.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        if head.starts_with("HTTP/1.0 409") {
            return None;
        }
        assert!(head.starts_with("HTTP/1.0 200"), "{path}: {answer}");
        Some(body.to_owned())
    }

    pub(super) fn ask(&self, path: &str) -> Value {
        serde_json::from_str(&self.try_ask(path).expect(path)).unwrap()
    }
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().unwrap()
}

pub(super) fn protocols() -> impl Iterator<Item = &'static str> {
    let registry = quorate_models::unpinned_registry().into_iter();
    registry.map(|protocol| protocol.name)
}

/// The frames of a drawing: the boot, and then the steps.
pub(super) fn frames(drawing: &Value) -> Value {
    let html = drawing["html"].as_str().unwrap();
    let (_, rest) = html.split_once("<script type=application/json>").unwrap();
    serde_json::from_str(rest.split_once("</script>").unwrap().0).unwrap()
}

/// Replays a saved path, and returns the exit status with the printed verdict.
pub(super) fn replay(saved: &Value) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("played.txt");
    fs::write(&file, saved.as_str().unwrap()).unwrap();
    let output = model(&format!("replay {}", file.display()));
    let verdict = String::from_utf8(output.stdout).unwrap();
    (output.status.code(), verdict)
}
