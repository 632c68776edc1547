//! Draws the rate of cycles in each workload, as a ratio to the bare commands.

use std::fmt::{self, Write as _};

use super::svg::{self, colour, text};
use crate::subject::Kind;

/// The name of a workload, and the ratio of each subject.
pub(crate) type Row = (&'static str, Vec<(Kind, f64)>);

/// Returns a picture with two bars for each workload. The bare commands are a line.
pub(crate) fn draw(rows: &[Row]) -> Result<String, fmt::Error> {
    let largest = rows
        .iter()
        .flat_map(|(_, ratios)| ratios)
        .map(|(_, ratio)| *ratio)
        .fold(1.0, f64::max);
    let (scale, height) = (520.0 / largest, ROW * rows.len() as f64);
    let mut picture = svg::begin(TOP + height + 40.0);
    text(
        &mut picture,
        (380.0, 22.0),
        "middle",
        "Cycles a second, as a ratio to the bare commands: more is better",
    )?;
    let (x, grey) = (LEFT + scale, colour(Kind::Baseline));
    writeln!(
        picture,
        "<path d='M{x:.0} {} v{height}' stroke='{grey}'/>",
        TOP - 5.0
    )?;
    for (row, (name, ratios)) in (0_u8..).zip(rows) {
        let top = TOP + ROW * f64::from(row);
        text(&mut picture, (LEFT - 10.0, top + BAR + 4.0), "end", name)?;
        let bars = ratios.iter().filter(|(kind, _)| *kind != Kind::Baseline);
        for (y, (kind, ratio)) in [top, top + BAR].into_iter().zip(bars) {
            let (width, fill) = (ratio * scale, colour(*kind));
            writeln!(
                picture,
                "<rect x='{LEFT}' y='{y}' width='{width:.0}' height='{BAR}' fill='{fill}'/>"
            )?;
            // The line of the bare commands must not cross the number.
            let end = if (x - 40.0..x).contains(&(LEFT + width)) {
                x
            } else {
                LEFT + width
            };
            text(
                &mut picture,
                (end + 5.0, y + BAR - 2.0),
                "start",
                &format!("{ratio:.2}"),
            )?;
        }
    }
    let legend = [
        (Kind::Redlock, "redlock"),
        (Kind::Rslock, "rslock"),
        (Kind::Baseline, "bare commands"),
    ];
    svg::end(picture, TOP + height + 22.0, &legend)
}

const LEFT: f64 = 190.0;
const TOP: f64 = 44.0;
const BAR: f64 = 14.0;
const ROW: f64 = 38.0;
