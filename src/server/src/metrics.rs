//! Serves `/metrics` to Prometheus, with the numbers of `status` and those of the client port, and
//! `/readyz` to a load balancer.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use prometheus::{Counter, Gauge, GaugeVec, Opts, Registry, TextEncoder};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::{self, JoinHandle};
use tokio::{runtime, time};

use crate::port::{ACCEPT_PAUSE, Port};

/// A further connection ends the oldest one, so silent ones keep no scraper out.
const CONNECTIONS_MAX: usize = 12;

/// Starts the thread that answers requests for as long as the process runs.
pub(crate) fn start(port: Arc<Port>, listener: std::net::TcpListener) -> io::Result<()> {
    let runtime = runtime::Builder::new_current_thread()
        .max_blocking_threads(CONNECTIONS_MAX)
        .enable_all()
        .build()?;
    listener.set_nonblocking(true)?;
    let listener = runtime.block_on(async { TcpListener::from_std(listener) })?;
    let thread = std::thread::Builder::new().name("metrics".into());
    thread
        .spawn(move || runtime.block_on(listen(port, listener)))
        .map(drop)
}

async fn listen(port: Arc<Port>, listener: TcpListener) {
    let mut connections: VecDeque<JoinHandle<_>> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() == CONNECTIONS_MAX {
            connections.pop_front().inspect(JoinHandle::abort);
        }
        let port = Arc::clone(&port);
        let service = service_fn(move |request| answer(Arc::clone(&port), request));
        let connection = http1::Builder::new()
            .keep_alive(false)
            .half_close(true)
            .max_buf_size(8192)
            .serve_connection(TokioIo::new(stream), service);
        connections.push_back(task::spawn(connection));
        // This closes the connection that was ended, before the next one takes a descriptor.
        task::yield_now().await;
    }
}

async fn answer(
    port: Arc<Port>,
    request: Request<Incoming>,
) -> Result<Response<String>, Infallible> {
    let write: fn(&Port) -> Result<String, String> = match (request.method(), request.uri().path())
    {
        (&Method::GET | &Method::HEAD, "/metrics") => |port| page(port).map_err(|e| e.to_string()),
        (&Method::GET | &Method::HEAD, "/readyz") => readiness,
        _ => {
            let text = "Only GET /metrics and GET /readyz are served.\n";
            return Ok(response(StatusCode::NOT_FOUND, text.into()));
        }
    };
    let written = task::spawn_blocking(move || write(&port)).await;
    Ok(
        match written.unwrap_or_else(|panic| Err(panic.to_string())) {
            Ok(text) => response(StatusCode::OK, text),
            Err(reason) => response(StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
        },
    )
}

fn response(status: StatusCode, text: String) -> Response<String> {
    let mut response = Response::new(text);
    *response.status_mut() = status;
    let format = HeaderValue::from_static(prometheus::TEXT_FORMAT);
    response.headers_mut().insert(CONTENT_TYPE, format);
    response
}

fn readiness(port: &Port) -> Result<String, String> {
    let status = port.node.status();
    let status = status.map_err(|failure| failure.reason().to_owned())?;
    status.obstacle.map_or(Ok("ready\n".into()), Err)
}

fn page(port: &Port) -> Result<String, Box<dyn std::error::Error>> {
    let status = port.node.status()?;
    let counters = &port.counters;
    let load = |name: &str, counter: &AtomicU64| {
        (name.into(), Value::from(counter.load(Ordering::Relaxed)))
    };
    let of_port = [
        ("ready".into(), status.obstacle.is_none().into()),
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
