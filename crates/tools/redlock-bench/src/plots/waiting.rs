//! Draws the rate and the cost of leases over the number of clients.

use std::fmt::{self, Write as _};

use super::svg::{self, text};
use crate::subject::Kind;

/// What was measured for one subject and number of clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Point {
    pub(crate) kind: Kind,
    pub(crate) clients: usize,
    /// Leases a second.
    pub(crate) rate: f64,
    /// Commands for each lease.
    pub(crate) commands: f64,
}

/// Returns a picture with two panels and a legend.
pub(crate) fn draw(points: &[Point]) -> Result<String, fmt::Error> {
    let mut svg = svg::begin(320.0);
    let rates = ["0", "50", "100", "150", "200"];
    panel(&mut svg, 60.0, "Leases a second", &rates, points, |point| {
        point.rate / 50.0
    })?;
    let costs = ["10", "100", "1,000", "10,000", "100,000"];
    panel(
        &mut svg,
        450.0,
        "Commands for each lease",
        &costs,
        points,
        |point| point.commands.log10() - 1.0,
    )?;
    svg::end(svg, 305.0, &LEGEND)
}

/// Draws one panel. `height` is in steps from one label to the next.
fn panel(
    svg: &mut String,
    left: f64,
    title: &str,
    labels: &[&str],
    points: &[Point],
    height: impl Fn(&Point) -> f64,
) -> fmt::Result {
    // From 8 to 1,024 clients.
    let x = |point: &Point| left + 40.0 * ((point.clients as f64).log2() - 3.0);
    let y = |steps: f64| 236.0 - 48.0 * steps;
    text(svg, (left + 140.0, 22.0), "middle", title)?;
    text(svg, (left + 140.0, 276.0), "middle", "waiting clients")?;
    for (step, label) in (0_u8..).zip(labels) {
        let y = y(step.into());
        writeln!(svg, "<path d='M{left} {y} h280' stroke='#ddd'/>")?;
        text(svg, (left - 10.0, y + 4.0), "end", label)?;
    }
    // The last is drawn on top.
    for (kind, _) in LEGEND.into_iter().rev() {
        let mut corners = Vec::new();
        for point in points.iter().filter(|point| point.kind == kind) {
            corners.push((x(point), y(height(point))));
            if kind == Kind::Redlock {
                text(svg, (x(point), 256.0), "middle", &point.clients.to_string())?;
            }
        }
        svg::line(svg, kind, &corners)?;
    }
    Ok(())
}

const LEGEND: [(Kind, &str); 3] = [
    (Kind::Redlock, "redlock"),
    (Kind::Baseline, "bare line"),
    (Kind::Rslock, "rslock"),
];
