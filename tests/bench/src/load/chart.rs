//! Draws curves over time as SVG, with concurrent events as bands behind them.

use std::fmt::Write;

use serde::Serialize;

const WIDTH: f64 = 960.0;
const HEIGHT: f64 = 360.0;
const LEFT: f64 = 70.0;
const RIGHT: f64 = 20.0;
const TOP: f64 = 50.0;
const BOTTOM: f64 = 45.0;
const COLOURS: [&str; 3] = ["#1f5fa8", "#c2501e", "#4a8f3c"];

/// A named curve. Its points are (seconds, value).
pub struct Line {
    pub name: &'static str,
    pub points: Vec<(f64, f64)>,
}

/// An event that lasted from one second to another.
#[derive(Clone, Debug, Serialize)]
pub struct Mark {
    pub name: &'static str,
    /// Its outcome.
    pub text: String,
    pub from_s: f64,
    pub to_s: f64,
}

/// Draws lines that share an axis, which begins at zero.
pub fn svg(title: &str, unit: &str, lines: &[Line], marks: &[Mark]) -> String {
    let points = || lines.iter().flat_map(|line| &line.points);
    let last = points().map(|point| point.0).fold(1.0, f64::max);
    let (value_step, highest) = ticks(points().map(|point| point.1).fold(0.0, f64::max));
    let (minutes, per_unit) = if last > 180.0 { ("minutes", 60.0) } else { ("seconds", 1.0) };
    let x = |seconds: f64| LEFT + seconds / last * (WIDTH - LEFT - RIGHT);
    let y = |value: f64| HEIGHT - BOTTOM - value / highest * (HEIGHT - TOP - BOTTOM);
    let (right, bottom) = (WIDTH - RIGHT, HEIGHT - BOTTOM);

    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n\
         <text x=\"{LEFT}\" y=\"18\" font-size=\"15\">{title}, {unit}</text>\n"
    );
    for mark in marks {
        let (from, to) = (x(mark.from_s), x(mark.to_s));
        let _ = writeln!(
            svg,
            "<rect x=\"{from:.1}\" y=\"{TOP}\" width=\"{:.1}\" height=\"{:.1}\" fill=\"#e8e4d8\"/>\n\
             <text x=\"{from:.1}\" y=\"{:.1}\" font-size=\"10\" fill=\"#665\">{}</text>",
            (to - from).max(1.0),
            bottom - TOP,
            TOP - 4.0,
            mark.name
        );
    }
    let mut value = 0.0;
    while value <= highest * 1.001 {
        let at = y(value);
        let _ = writeln!(
            svg,
            "<line x1=\"{LEFT}\" x2=\"{right}\" y1=\"{at:.1}\" y2=\"{at:.1}\" stroke=\"#ddd\"/>\n\
             <text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"end\">{}</text>",
            LEFT - 6.0,
            at + 4.0,
            short(value)
        );
        value += value_step;
    }
    let (time_step, _) = ticks(last / per_unit);
    let mut time = 0.0;
    while time * per_unit <= last {
        let (at, below) = (x(time * per_unit), bottom + 16.0);
        let _ = writeln!(svg, "<text x=\"{at:.1}\" y=\"{below}\" text-anchor=\"middle\">{}</text>", short(time));
        time += time_step;
    }
    let (middle, lowest) = ((LEFT + right) / 2.0, HEIGHT - 8.0);
    let _ = writeln!(svg, "<text x=\"{middle}\" y=\"{lowest}\" text-anchor=\"middle\">{minutes}</text>");
    for (number, line) in lines.iter().enumerate() {
        let colour = COLOURS[number % COLOURS.len()];
        let points: Vec<String> =
            line.points.iter().map(|(s, value)| format!("{:.1},{:.1}", x(*s), y(*value))).collect();
        let at = right - 90.0 * (lines.len() - number) as f64 + 80.0;
        let _ = writeln!(
            svg,
            "<polyline fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.3\" points=\"{}\"/>\n\
             <text x=\"{at}\" y=\"18\" text-anchor=\"end\" fill=\"{colour}\">{}</text>",
            points.join(" "),
            line.name
        );
    }
    svg + "</svg>\n"
}

/// Returns a round step that gives four to ten ticks, and the highest tick, which is at least `highest`.
fn ticks(highest: f64) -> (f64, f64) {
    let highest = if highest > 0.0 { highest } else { 1.0 };
    let power = 10f64.powf((highest / 4.0).log10().floor());
    let step =
        [5.0, 2.0, 1.0].into_iter().map(|digit| digit * power).find(|step| highest / step >= 4.0).unwrap_or(power);
    (step, (highest / step).ceil() * step)
}

/// Formats a number with no more digits than it needs.
fn short(value: f64) -> String {
    let text = format!("{value:.3}");
    text.trim_end_matches('0').trim_end_matches('.').to_string()
}
