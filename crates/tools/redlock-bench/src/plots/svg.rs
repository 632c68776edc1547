//! The parts that all plots have.

use std::fmt::{self, Write as _};
use std::{env, fs, io};

use crate::subject::Kind;

/// Writes a plot beside this program, and prints its path.
pub(crate) fn save(name: &str, svg: &str) -> io::Result<()> {
    let file = env::current_exe()?.with_file_name(name);
    fs::write(&file, svg)?;
    println!("plot: {}", file.display());
    Ok(())
}

/// Begins a picture. It has a background, because a page may be dark.
pub(super) fn begin(height: f64) -> String {
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='760' height='{height}' font-family='sans-serif' font-size='13'>\n\
         <rect width='760' height='{height}' fill='white'/>\n"
    )
}

/// Draws the legend at this height, and ends the picture.
pub(super) fn end(mut svg: String, y: f64, legend: &[(Kind, &str)]) -> Result<String, fmt::Error> {
    for (place, (kind, name)) in (0_u8..).zip(legend) {
        let x = 240.0 + 110.0 * f64::from(place);
        writeln!(
            svg,
            "<circle cx='{x}' cy='{}' r='5' fill='{}'/>",
            y - 4.0,
            colour(*kind)
        )?;
        text(&mut svg, (x + 10.0, y), "start", name)?;
    }
    Ok(svg + "</svg>\n")
}

pub(super) fn text(svg: &mut String, (x, y): (f64, f64), anchor: &str, text: &str) -> fmt::Result {
    writeln!(
        svg,
        "<text x='{x:.0}' y='{y:.0}' text-anchor='{anchor}'>{text}</text>"
    )
}

pub(super) const fn colour(kind: Kind) -> &'static str {
    match kind {
        Kind::Baseline => "#999999",
        Kind::Redlock => "#0072b2",
        Kind::Rslock => "#e69f00",
    }
}
