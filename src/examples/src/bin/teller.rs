//! A tokio program that is a node of the bank. `teller run try/n0.toml` executes each line of its
//! input, such as `Deposit 1 5`. Any other arguments are an operator's, such as `teller init try`.

mod accounts;
mod limited_bank;

use std::{env, error::Error, path::Path, process::ExitCode, time::Duration};

use quorate::prelude::StateMachine;
use quorate::quic::Quic;
use quorate::server::{Words, command, config::Config, raft::Settings, state_machine};
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let outcome = match &arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["run", file] => run::<accounts::Bank>(file.as_ref()),
        // This stands for the program's next release.
        ["run-version-2", file] => run::<limited_bank::LimitedBank>(file.as_ref()),
        _ => {
            let bank = state_machine::service::<limited_bank::LimitedBank>("bank");
            return command::main("teller", &[bank]);
        }
    };
    if let Err(error) = outcome {
        eprintln!("teller: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Runs a node until the input ends. Its peers are those in the config file, which `init` wrote.
#[tokio::main]
async fn run<S: StateMachine>(file: &Path) -> Result<(), Box<dyn Error>> {
    // The config file has the addresses and the public keys, and names the file of the secret key.
    let config = Config::read(file)?;
    let mut options = config.options()?;
    options.call_timeout = Duration::from_secs(60);
    let settings: Settings = config.settings.try_into()?;
    let bank = state_machine::deployment::<S>("bank", settings)?.start(&options, Quic::bind)?;

    let mut lines = BufReader::new(stdin()).lines();
    loop {
        let line = tokio::select! {
            stopped = bank.join_async() => return Ok(stopped?),
            line = lines.next_line() => line?,
        };
        let Some(line) = line else {
            return Ok(bank.shutdown()?);
        };
        let words: Vec<&str> = line.split_whitespace().collect();
        let outcome = match Words::new(&words).parse() {
            // The command takes effect at most once, however often the leader changes meanwhile.
            Ok(command) => state_machine::call_async(&bank, &command).await,
            Err(mistake) => Err(mistake),
        };
        match outcome {
            Ok(reply) => println!("{reply:?}"),
            Err(failure) => println!("{failure}"),
        }
    }
}
