//! A tokio program that is a member of the bank. `teller run try/n0.toml` executes each line of its
//! input, such as `Deposit 1 5`. Any other arguments are an operator's, such as `teller init try`.

mod accounts;
mod limited;

use std::time::{Duration, Instant};
use std::{env, error::Error, path::Path, process::ExitCode};

use quorate::prelude::StateMachine;
use quorate::server::command::{self, Handle, HandleError, Registry};
use quorate::server::served::{own, state};
use quorate::server::settings::Settings;
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};
use tokio::signal::unix::{SignalKind, signal};

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match &arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["run", file] => run::<accounts::Bank>(file.as_ref())?,
        // This stands for the program's next release.
        ["run-version-2", file] => run::<limited::LimitedBank>(file.as_ref())?,
        _ => {
            let registry = Registry::of(state::factory::<limited::LimitedBank>("bank"));
            return Ok(command::main("teller", &registry));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs a member until the input ends. SIGHUP makes it read the settings of new members.
#[tokio::main]
async fn run<S: StateMachine>(file: &Path) -> Result<(), Box<dyn Error>> {
    let mut hangups = signal(SignalKind::hangup())?;
    let bank = Handle::<S>::start("bank", Settings::read(file)?)?;
    let mut lines = BufReader::new(stdin()).lines();
    loop {
        tokio::select! {
            _ = hangups.recv() => bank.reload(Settings::read(file)?),
            reason = bank.stopped() => return Err(reason.into()),
            line = lines.next_line() => match line?.map(|line| own::parse(&line)) {
                Some(Ok(command)) => println!("{:?}", execute(&bank, &command).await?),
                Some(Err(mistake)) => println!("{mistake}"),
                None => return Ok(bank.shutdown()?),
            },
        }
    }
}

/// Executes a command exactly once, however often the leader changes meanwhile.
async fn execute<S: StateMachine>(
    bank: &Handle<S>,
    command: &S::Command,
) -> Result<S::Reply, HandleError> {
    let id = patiently(async || bank.request_id().await).await?;
    patiently(async || bank.call_once(id, command).await).await
}

/// Repeats an attempt while its failure may pass, for at most a minute.
async fn patiently<T>(attempt: impl AsyncFn() -> Result<T, HandleError>) -> Result<T, HandleError> {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        match attempt().await {
            Err(HandleError::Declined(_) | HandleError::Unknown) if Instant::now() < deadline => {}
            outcome => return outcome,
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
