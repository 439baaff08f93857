//! Serves `/metrics` to Prometheus: the numbers of `status`, and those of the client port.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use prometheus::{Counter, Gauge, GaugeVec, Opts, Registry, TextEncoder};
use serde_json::Value;

use crate::port::{ACCEPT_PAUSE, Port, time_left};

/// The time that a scraper has for its request. Scrapers are served one after another.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Answers requests for as long as the process runs.
pub(crate) fn listen(port: &Port, listener: &TcpListener) {
    loop {
        match listener.accept() {
            Ok((stream, _)) => drop(answer(port, stream)),
            Err(_) => std::thread::sleep(ACCEPT_PAUSE),
        }
    }
}

fn answer(port: &Port, mut stream: TcpStream) -> io::Result<()> {
    let (status, body) = if asks_for_metrics(&mut stream)? {
        match page(port) {
            Ok(page) => ("200 OK", page),
            Err(error) => ("503 Service Unavailable", format!("{error}\n")),
        }
    } else {
        ("404 Not Found", "Only GET /metrics is served.\n".into())
    };
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {}\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        prometheus::TEXT_FORMAT,
        body.len()
    );
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.write_all(response.as_bytes())
}

fn asks_for_metrics(stream: &mut TcpStream) -> io::Result<bool> {
    let deadline = Instant::now() + TIMEOUT;
    let mut buffer = [0; 8192];
    let mut length = 0;
    loop {
        stream.set_read_timeout(Some(time_left(deadline)?))?;
        match stream.read(&mut buffer[length..])? {
            0 => return Ok(false),
            more => length += more,
        }
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut request = httparse::Request::new(&mut headers);
        match request.parse(&buffer[..length]) {
            Ok(httparse::Status::Partial) => {}
            Ok(httparse::Status::Complete(_)) => {
                let path = request.path.and_then(|path| path.split('?').next());
                return Ok(request.method == Some("GET") && path == Some("/metrics"));
            }
            Err(_) => return Ok(false),
        }
    }
}

fn page(port: &Port) -> Result<String, Box<dyn std::error::Error>> {
    let status = port.node.status()?;
    let counters = &port.counters;
    let load = |name: &str, counter: &AtomicU64| {
        (name.into(), Value::from(counter.load(Ordering::Relaxed)))
    };
    let of_port = [
        load("client_connections", &counters.connections),
        load(
            "client_connections_rejected_total",
            &counters.rejected_connections,
        ),
        load("commands_total", &counters.commands),
        load("commands_failed_total", &counters.failed_commands),
        load("commands_unknown_total", &counters.unknown_outcomes),
    ];
    let registry = Registry::new();
    for (name, value) in status
        .protocol
        .iter()
        .chain(&status.adapter)
        .chain(&of_port)
    {
        // A user's field may have a name that Prometheus does not allow. It is left out.
        let _ = register(&registry, name, value);
    }
    Ok(TextEncoder::new().encode_to_string(&registry.gather())?)
}

/// A number is exported as it is, and a list as its length. A text may hold a client's data, so
/// only its presence is exported, apart from the role.
fn register(registry: &Registry, name: &str, value: &Value) -> prometheus::Result<()> {
    let options = Opts::new(format!("quorate_{name}"), name.replace('_', " "));
    let number = match value {
        Value::Number(number) => number.as_f64().unwrap_or_default(),
        Value::Bool(flag) => f64::from(u8::from(*flag)),
        Value::Array(list) => f64::from(u32::try_from(list.len()).unwrap_or(u32::MAX)),
        Value::String(text) if name == "role" => {
            let gauges = GaugeVec::new(options, &[name])?;
            gauges.with_label_values(&[text]).set(1.0);
            return registry.register(Box::new(gauges));
        }
        Value::String(_) => 1.0,
        Value::Null | Value::Object(_) => return Ok(()),
    };
    if name.ends_with("_total") {
        let counter = Counter::with_opts(options)?;
        counter.inc_by(number.max(0.0));
        registry.register(Box::new(counter))
    } else {
        let gauge = Gauge::with_opts(options)?;
        gauge.set(number);
        registry.register(Box::new(gauge))
    }
}
