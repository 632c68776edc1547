//! Prints the steps of the demo.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

use crate::settings::Failure;

/// Prints the lines of one step, with the time since the step began.
#[derive(Debug)]
pub(crate) struct Step {
    started: Instant,
}

impl Step {
    /// Prints the title of a step and the lines that explain it, and starts its clock.
    pub(crate) fn begin(title: &str, explanation: &[&str]) -> Self {
        println!("\n{title}");
        explanation.iter().for_each(|line| println!("   {line}"));
        Self {
            started: Instant::now(),
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Prints an event with the current time and the part that it concerns, such as `holder`.
    pub(crate) fn event(&self, part: &str, text: impl Display) {
        println!("{:>7} ms  {part:<10}{text}", self.elapsed().as_millis());
    }

    /// Prints a further line for the previous event.
    pub(crate) fn detail(&self, text: impl Display) {
        println!("{:22}{text}", "");
    }
}

/// Prints a claim if it holds, and fails otherwise.
pub(crate) fn check(holds: bool, claim: &str) -> Result<(), Failure> {
    if !holds {
        return Err(format!("this claim does not hold: {claim}").into());
    }
    println!("   => {claim}");
    Ok(())
}

/// Formats a duration in milliseconds, with one decimal place below 10 ms.
pub(crate) fn format_ms(duration: Duration) -> String {
    let millis = duration.as_secs_f64() * 1_000.0;
    if millis < 10.0 {
        format!("{millis:.1} ms")
    } else {
        format!("{millis:.0} ms")
    }
}
