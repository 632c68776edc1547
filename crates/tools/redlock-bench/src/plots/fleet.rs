//! Draws the requests that a fleet serves over time.

use std::fmt::{self, Write as _};
use std::ops::Range;

use super::overload::LEGEND;
use super::svg::{self, text};
use crate::subject::Kind;

/// Returns a picture with a line for each subject. Each has a rate for each second, and `stall` is in seconds.
pub(crate) fn draw(lines: &[(Kind, Vec<f64>)], stall: Range<usize>) -> Result<String, fmt::Error> {
    let seconds = lines.iter().map(|(_, it)| it.len()).max().unwrap_or(1);
    let rates = lines.iter().flat_map(|(_, series)| series);
    let highest = rates.copied().fold(1.0, f64::max) as usize;
    let top = highest.next_multiple_of(GRID);
    let x = |second: usize| 70.0 + 630.0 * second as f64 / seconds as f64;
    let y = |rate: f64| 236.0 - 192.0 * rate / top as f64;

    let mut svg = svg::begin(320.0);
    text(
        &mut svg,
        (380.0, 22.0),
        "middle",
        "Requests a second that 100 clients serve",
    )?;
    text(&mut svg, (380.0, 276.0), "middle", "seconds")?;

    let (left, right) = (x(stall.start), x(stall.end));
    writeln!(
        svg,
        "<path d='M{left:.0} 44 H{right:.0} V236 H{left:.0}' fill='#eee'/>"
    )?;
    text(&mut svg, (left.midpoint(right), 62.0), "middle", "stall")?;

    for rate in (0..=top).step_by(GRID) {
        let height = y(rate as f64);
        writeln!(svg, "<path d='M70 {height:.0} h630' stroke='#ddd'/>")?;
        text(&mut svg, (60.0, height + 4.0), "end", &rate.to_string())?;
    }
    for second in (0..=seconds).step_by(5) {
        text(&mut svg, (x(second), 256.0), "middle", &second.to_string())?;
    }

    for (kind, series) in lines {
        let corners: Vec<_> = (1..)
            .zip(series)
            .map(|(end, rate)| (x(end), y(*rate)))
            .collect();
        svg::line(&mut svg, *kind, &corners)?;
    }
    svg::end(svg, 305.0, &LEGEND)
}

/// The requests a second between two lines of the grid.
const GRID: usize = 300;
