//! Drives the Rust emitter; see ../test_emitters.py.
#[path = "rust/amberio_trace.rs"]
mod amberio_trace;

use amberio_trace::{object, Field, Trace};
use std::io::{stdin, Result};

fn tick(trace: &Trace, lane: usize, last: &str, ticks: u64) -> Result<()> {
    let text = "\"\\\n\0\x1f\u{e9}\u{1f600}";
    let sample = object(&[("text", &text), ("none", &None::<u8>), ("yes", &true), ("list", &vec![-1, i64::MAX])]);
    let (done, cause) = last.split_once(':').unwrap();
    let (done, mut cause) = (done.parse::<u64>().unwrap(), cause.to_string());
    for count in done + 1..=done + ticks {
        let fields: &[Field] = &[("lane", &lane.to_string()), ("count", &count), ("sample", &sample)];
        cause = trace.emit("Tick", &[&cause], fields)?;
        println!("{cause}");
    }
    Ok(())
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let (trace, ticks) = (Trace::open(&arguments[1], &arguments[2])?, arguments[3].parse().unwrap());
    trace.emit("Reserved", &[], &[("seq", &0)]).ok();
    std::thread::scope(|threads| {
        for (lane, last) in arguments[4..].iter().enumerate() {
            let trace = &trace;
            threads.spawn(move || tick(trace, lane, last, ticks));
        }
    });
    println!("waiting");
    stdin().read_line(&mut String::new())?;
    trace.emit("Last", &[], &[]).ok();
    trace.close()
}
