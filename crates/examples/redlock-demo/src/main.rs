//! `cargo xtask demo`: shows what a lease does, step by step, and checks each claim that it prints.

#![forbid(unsafe_code)]

mod demo;
mod nodes;
mod options;
mod output;
mod settings;
mod steps;

use std::env;
use std::process::ExitCode;

use tokio::runtime::Runtime;
use tokio::time::Instant;

use demo::Demo;
use nodes::Nodes;
use options::Options;
use settings::Failure;

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let options = match Options::parse(&arguments) {
        Ok(options) => options,
        Err(message) => {
            eprintln!("demo: {message}\n\nUsage: cargo xtask demo [--node URL]...");
            return ExitCode::from(64);
        }
    };
    match run(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("demo: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<(), Failure> {
    Runtime::new()?.block_on(show(options.nodes()))
}

/// Runs the steps until one fails, and then deletes the keys.
async fn show(nodes: Nodes) -> Result<(), Failure> {
    let started = Instant::now();
    let demo = Demo::new(nodes)?;
    demo.nodes.introduce();
    demo.check_nodes().await?;
    let result = steps::run(&demo).await;
    demo.clean_up().await;
    result?;
    steps::summary::show(&demo, started.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::runtime::Builder;

    /// The clock is paused, so the test takes no real time and does not depend on the speed of the machine.
    #[test]
    fn every_claim_holds() {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(show(Nodes::memory())).unwrap();
    }
}
