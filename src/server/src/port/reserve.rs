//! The few connections beyond `connections_max`. They take only what the command `status` sends,
//! and any other client is rejected.

use std::io::{self, Write as _};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task;
use tokio::time::timeout;

use super::context::{Action, Context};
use super::output::{Output, Reply};
use super::{Shared, count};
use crate::resp::parse_request;
use crate::service::KeyReply;

pub(super) const CONNECTIONS_MAX: usize = 12;
/// The time in which a client must show that it is an operator's, and the time that it then has.
const GREETING_TIME: Duration = Duration::from_millis(500);
const OPERATOR_TIME: Duration = Duration::from_secs(30);
const REQUEST_BYTES_MAX: usize = 4 << 10;

pub(super) async fn serve(shared: Rc<Shared>, mut stream: TcpStream, _place: OwnedSemaphorePermit) {
    let mut context = Context::new(0, &shared.port);
    let mut input = Vec::new();
    let mut next = async || execute_next(&shared, &mut stream, &mut context, &mut input).await;
    if let Ok(Ok(true)) = timeout(GREETING_TIME, next()).await {
        let _ = timeout(OPERATOR_TIME, async {
            while let Ok(true) = next().await {}
        })
        .await;
    }
    reject(&shared, stream);
}

/// Answers requests up to an operator's command. Returns false at any request but that and `AUTH`.
async fn execute_next(
    shared: &Rc<Shared>,
    stream: &mut TcpStream,
    context: &mut Context,
    input: &mut Vec<u8>,
) -> io::Result<bool> {
    loop {
        let request = parse_request(input, REQUEST_BYTES_MAX).map_err(io::Error::other)?;
        let Some(request) = request else {
            if stream.read_buf(input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            continue;
        };
        let is_auth = request.words.first() == Some(&&b"AUTH"[..]);
        let action = context.handle(&shared.port, &request.words);
        input.drain(..request.length);
        let reply = match action {
            Action::Reply(reply) if is_auth => reply,
            Action::Execute(command) => {
                let port = Arc::clone(&shared.port);
                let outcome = task::spawn_blocking(move || port.node.execute(command)).await?;
                Reply::from(outcome.map(KeyReply::from))
            }
            Action::Ignore | Action::Reply(_) | Action::ReplyAndClose(_) => return Ok(false),
        };
        let mut output = Output::new(Rc::clone(shared));
        output.push(reply, context.version);
        stream.write_all(output.front()).await?;
        if !is_auth {
            return Ok(true);
        }
    }
}

/// The buffer of a socket without unread replies takes all of the refusal.
pub(super) fn reject(shared: &Shared, stream: TcpStream) {
    count(&shared.port.counters.rejected_connections);
    let refusal = b"-TRYAGAIN max number of clients reached\r\n";
    let _ = stream
        .into_std()
        .and_then(|mut stream| stream.write_all(refusal));
}
