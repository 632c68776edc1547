//! Draws the served load over the offered one.

use std::fmt::{self, Write as _};

use super::svg::{self, text};
use crate::subject::Kind;

/// What a subject has served at one load. Both are multiples of the capacity for bare commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Served {
    pub(crate) kind: Kind,
    pub(crate) offered: f64,
    pub(crate) served: f64,
}

/// Returns a picture with a line for each subject.
pub(crate) fn draw(points: &[Served]) -> Result<String, fmt::Error> {
    let x = |offered: f64| 220.0 + 140.0 * offered.log2();
    let y = |served: f64| 236.0 - 128.0 * served;

    let mut svg = svg::begin(320.0);
    text(
        &mut svg,
        (380.0, 22.0),
        "middle",
        "Served load, as a multiple of the capacity",
    )?;
    text(&mut svg, (380.0, 276.0), "middle", "offered load")?;
    for served in [0.0, 0.5, 1.0, 1.5] {
        writeln!(svg, "<path d='M70 {} h630' stroke='#ddd'/>", y(served))?;
        text(
            &mut svg,
            (60.0, y(served) + 4.0),
            "end",
            &served.to_string(),
        )?;
    }
    for point in points.iter().filter(|point| point.kind == Kind::Redlock) {
        text(
            &mut svg,
            (x(point.offered), 256.0),
            "middle",
            &point.offered.to_string(),
        )?;
    }

    for (kind, _) in LEGEND.into_iter().rev() {
        let own = points.iter().filter(|point| point.kind == kind);
        let corners: Vec<_> = own.map(|it| (x(it.offered), y(it.served))).collect();
        svg::line(&mut svg, kind, &corners)?;
    }
    svg::end(svg, 305.0, &LEGEND)
}

pub(super) const LEGEND: [(Kind, &str); 3] = [
    (Kind::Redlock, "redlock"),
    (Kind::Rslock, "rslock"),
    (Kind::Baseline, "bare commands"),
];
