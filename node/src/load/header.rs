//! Finds the header of a table, and checks that the lines above it are no data.

use super::columns::folded;
use super::input::{Place, Problem};
use super::options::{FileArgs, Format};
use super::table::{Dialect, Table, is_numeric};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// How many lines that are not blank may be the header, and how many bytes may precede it.
const SEARCHED_LINES_MAX: usize = 100;
const SEARCHED_BYTES_MAX: usize = 256 << 10;
/// This many lines with numbers above the header are a table, whatever their width.
const TABLE_LINES_MIN: usize = 3;

/// A line, split with the delimiter that suits it best.
struct Line {
    start: usize,
    delimiter: u8,
    cells: Vec<String>,
    is_quoted: bool,
    /// It is split at commas, and a space follows each.
    is_sentence: bool,
    score: usize,
    follows_blank: bool,
}

/// Finds the first line whose names `score` rates highest or, with `--header`, the first row.
pub fn find(
    text: &str,
    start: usize,
    args: &FileArgs,
    line_bytes_max: usize,
    score: &dyn Fn(&[String]) -> usize,
) -> Result<Table, Problem> {
    let has_names = !args.header.is_empty();
    let same_width = |cells: &[String]| usize::from(cells.len() == args.header.len());
    let score = if has_names { &same_width } else { score };
    let most = if has_names || args.skip_lines.is_some() { 1 } else { SEARCHED_LINES_MAX };
    let lines = first_lines(text, start, most, args, line_bytes_max, score)?;
    let Some(at) = (0..lines.len()).rev().max_by_key(|at| lines[*at].score) else {
        return Err(Place::at(start).problem("the file has no header with column names"));
    };
    let header = &lines[at];
    if let Some(data) = data_above(&lines[..at], header, lines.get(at + 1)) {
        let number = super::input::line_at(text, header.start);
        return Err(Place::at(data.start).problem(format!(
            "this looks like data, but the header is in line {number}: load the parts as separate files, or add --skip-lines {}",
            number - 1
        )));
    }
    let names = if has_names { &args.header } else { &header.cells };
    let mut columns: Vec<String> = names.iter().map(|name| name.trim().into()).collect();
    columns.truncate(columns.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
    // Given names say nothing about blank or broken lines before the first row.
    let place = Place::at(if has_names { start } else { header.start });
    let is_quoted = header.is_quoted && !has_names;
    let dialect = Dialect::detect(&text[place.offset..], header.delimiter, is_quoted, args);
    let dialect = dialect.map_err(|at| {
        Place::at(place.offset + at)
            .problem("the quotes here may be text, as in a file from PostgreSQL: add --format postgres or --format csv")
    })?;
    Ok(Table {
        place,
        dialect,
        columns,
        width: names.len(),
        has_header: !has_names,
        is_quoted,
        line_bytes_max,
        repeats: None,
    })
}

fn first_lines(
    text: &str,
    first: usize,
    most: usize,
    args: &FileArgs,
    line_bytes_max: usize,
    score: &dyn Fn(&[String]) -> usize,
) -> Result<Vec<Line>, Problem> {
    let (mut lines, mut start, mut follows_blank) = (Vec::new(), first, false);
    while start < text.len() && lines.len() < most && start - first < SEARCHED_BYTES_MAX {
        let rest = &text[start..text.floor_char_boundary(start + line_bytes_max + 2)];
        let length = super::input::line_length(rest);
        if length > line_bytes_max {
            return Err(Place::at(start).too_long(line_bytes_max));
        }
        if rest[..length].bytes().all(|byte| DELIMITERS.contains(&byte) || byte.is_ascii_whitespace()) {
            follows_blank = true;
        } else {
            let is_postgres = args.format == Some(Format::Postgres);
            let named = args.delimiter.map(|delimiter| delimiter as u8).or(is_postgres.then_some(b'\t'));
            let delimiters =
                DELIMITERS.into_iter().rev().filter(|at| !is_postgres && named.is_none_or(|named| named == *at));
            // Without quotes, any line can be split.
            let dialects = [Dialect::postgres(named.unwrap_or(b'\t'))].into_iter().chain(delimiters.map(Dialect::csv));
            let is_sentence =
                rest[..length].contains(", ") && rest[..length].split(',').skip(1).all(|part| part.starts_with(' '));
            let split = |dialect: Dialect| {
                let ((cells, is_quoted), delimiter) = (dialect.first_line(rest)?, dialect.delimiter);
                let is_sentence = is_sentence && delimiter == b',';
                Some(Line { start, delimiter, score: score(&cells), cells, is_quoted, is_sentence, follows_blank })
            };
            let mut candidates: Vec<Line> = dialects.filter_map(split).collect();
            candidates.sort_by_key(|line| (line.score, line.cells.len()));
            let best = candidates.pop().ok_or_else(|| Place::at(start).too_wide())?;
            if args.header.len() > 1
                && candidates.iter().any(|other| other.score > 0 && other.delimiter != best.delimiter)
            {
                return Err(Place::at(start).problem("several delimiters fit this row: add --delimiter"));
            }
            lines.push(best);
            follows_blank = false;
        }
        start += length;
    }
    Ok(lines)
}

/// Returns the first line above the header that resembles a row more than a title.
fn data_above<'a>(above: &'a [Line], header: &Line, first_row: Option<&Line>) -> Option<&'a Line> {
    let filled = |line: &Line| line.cells.iter().filter(|cell| !cell.is_empty()).count();
    let has_number = |line: &Line| line.cells.iter().any(|cell| is_numeric(cell));
    let is_remark = |line: &Line| {
        let first = line.cells.iter().find(|cell| !cell.is_empty());
        first.is_none_or(|cell| cell.ends_with(':') || cell.starts_with("# ") || cell.starts_with("sep="))
    };
    let names: Vec<String> = header.cells.iter().map(|name| folded(name)).collect();
    let is_header = |line: &Line| {
        let known = line.cells.iter().filter(|cell| !cell.is_empty() && names.contains(&folded(cell))).count();
        line.score > 0 && !has_number(line) && known * 2 >= filled(line)
    };
    let count = |is: &dyn Fn(&Line) -> bool| above.iter().filter(|line| is(line) && !is_remark(line)).count();
    let is_as_wide = |line: &Line| line.cells.len() >= filled(header) && filled(line) >= filled(header).min(2);
    let is_table = count(&has_number) >= TABLE_LINES_MIN;
    // Above rows with numbers, a single line of words groups the columns.
    let words_are_rows = !first_row.is_some_and(has_number) || count(&|line| filled(line) >= filled(header).max(2)) > 1;
    let is_data = |(at, line): &(usize, &Line)| {
        let is_apart = above[at + 1..].iter().chain([header]).any(|later| later.follows_blank);
        let has_header = *at > 0 && is_header(&above[at - 1]) && above[at - 1].cells.len() == line.cells.len();
        let is_title = line.is_sentence && !header.is_sentence && line.cells[0].contains(' ') && !is_table;
        let is_like_a_row = if has_number(line) {
            is_as_wide(line) || is_table || !is_apart || (filled(line) > 1 && is_numeric(&line.cells[0]))
        } else {
            is_as_wide(line) && words_are_rows
        };
        !is_remark(line) && (has_header || (is_like_a_row && !is_title))
    };
    above.iter().enumerate().find(is_data).map(|(_, line)| line)
}
