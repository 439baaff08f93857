//! `quorate-gallery`: renders the JSON that the checker's `gallery` command has exported.

mod data;
mod documentation;
mod error;
mod pages;

use std::path::PathBuf;
use std::process::ExitCode;

use quorate_text::outln;
use quorate_text::output::notify;

const USAGE: &str = "usage: quorate-gallery DIR [REPOSITORY]
Writes pages beside the JSON in DIR, which `cargo model gallery --out DIR` exports.
Given the path of quorate's REPOSITORY, the pages also show its documents, notes and real bugs.";

fn main() -> ExitCode {
    let paths: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    if !matches!(&paths[..], [out] | [out, _] if out.join("list.json").exists()) {
        notify(format_args!("{USAGE}"));
        return ExitCode::from(2);
    }
    match pages::render(&paths[0], paths.get(1).map(PathBuf::as_path)) {
        Ok(traces) => {
            outln!(
                "Traces: {traces}. Open {}",
                paths[0].join("index.html").display()
            );
            ExitCode::SUCCESS
        }
        Err(problem) => {
            notify(format_args!("quorate-gallery: {problem}"));
            ExitCode::from(2)
        }
    }
}
