//! A tokio program that is a node of the bank. `teller run try/n0.toml` executes each line of its
//! input, such as `Deposit 1 5`. Any other arguments are an operator's, such as `teller init try`.

mod accounts;
mod limited_bank;

use std::{env, error::Error, path::Path, process::ExitCode};

use quorate::prelude::StateMachine;
use quorate::server::{RaftNode, Words, command, state_machine};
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
    let bank = RaftNode::<S>::open(file)?;
    let mut lines = BufReader::new(stdin()).lines();
    loop {
        let line = tokio::select! {
            stopped = bank.stopped() => return Ok(stopped?),
            line = lines.next_line() => line?,
        };
        let Some(line) = line else {
            return Ok(bank.shutdown().await?);
        };
        let words: Vec<&str> = line.split_whitespace().collect();
        match Words::new(&words).parse() {
            Ok(command) => match bank.call(&command).await {
                Ok(reply) => println!("{reply:?}"),
                Err(error) => println!("{error}"),
            },
            Err(mistake) => println!("{mistake}"),
        }
    }
}
