//! The README's animation, recorded from the Explorer:
//!
//! ```sh
//! BLESS=1 cargo test -p quorate-models --test command -- --ignored recording::
//! ```
//!
//! Without `BLESS`, the animation is only written to `target/tmp`. CI skips this test.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use quorate_models::ROOT;

use super::browser::Browser;
use super::explorer::visit;
use super::playground::FIGURE_8;

/// The limit of the animation's size. Every visitor of the README loads it.
const BYTES_MAX: u64 = 600_000;

/// The filters of ffmpeg. With one palette and no dithering, a frame stores only what has moved.
const FILTERS: &str = "split[frames][sample];\
    [sample]palettegen=max_colors=64:stats_mode=diff[palette];\
    [frames][palette]paletteuse=dither=none";

/// Plays the film, and returns its frames as a list in ffmpeg's format `concat`.
fn record(browser: &mut Browser) -> String {
    browser.run(concat!(
        include_str!("playground/helpers.js"),
        include_str!("playground/recording.js")
    ));
    let mut list = String::new();
    let mut frame = String::new();
    while let Some(milliseconds) = browser.run("return nextFrame();").as_u64() {
        frame = format!("file '{}'\n", browser.screenshot());
        list += &format!("{frame}duration {milliseconds}ms\n");
    }
    // ffmpeg heeds a duration only if another frame follows.
    list + &frame
}

#[test]
#[ignore = "needs Chromium and ffmpeg"]
fn figure_8_is_recorded_for_the_readme() {
    let list = tempfile::NamedTempFile::new().unwrap();
    let frames = visit(&mut Browser::start(), FIGURE_8, record);
    fs::write(&list, frames).unwrap();

    let animation = Path::new(env!("CARGO_TARGET_TMPDIR")).join("figure-8.gif");
    let mut ffmpeg = Command::new("ffmpeg");
    ffmpeg.args("-y -v error -f concat -safe 0 -protocol_whitelist file,data -i".split(' '));
    ffmpeg.arg(list.path());
    ffmpeg.args(["-vf", FILTERS, "-final_delay", "10"]);
    let status = ffmpeg.arg(&animation).status();
    assert!(status.expect("ffmpeg is on the path").success());

    let bytes = animation.metadata().unwrap().len();
    assert!(bytes <= BYTES_MAX, "the animation has {bytes} bytes");
    if env::var_os("BLESS").is_some() {
        let kept = Path::new(ROOT).join("src/book/images/figure-8.gif");
        fs::copy(animation, kept).unwrap();
    }
}
