//! `/tables`: the actors of a type at one moment.

use std::time::Duration;

use hyper::Version;
use ringhold_actor::json::TypeNames;
use ringhold_actor::schema::Schema;
use ringhold_client::client::dynamic::Session;
use ringhold_client::client::{Table, TableError, Untyped};
use ringhold_table::{CSV_BOM, CsvText, Filter, Order, Rows, Selection};
use serde_json::json;

use super::accept;
use super::body::{self, JSON, JSON_LINES, Request, Response};
use super::caller::Caller;
use super::error::{Error, Kind};
use super::query::Query;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    JsonLines,
    Json,
    Csv,
}

/// The name and the content type of each format.
const FORMATS: [(Format, &str, &str); 3] = [
    (Format::JsonLines, "jsonl", JSON_LINES),
    (Format::Json, "json", JSON),
    (Format::Csv, "csv", "text/csv; charset=utf-8"),
];

pub async fn count(caller: &Caller, request: Request, type_name: &str) -> Result<Response, Error> {
    let query = Query::parse(request.uri(), &["where", "tenant", "timeout"])?;
    let (session, limit) = caller.cluster.present_session(query.timeout(caller.deadline)?).await?;
    let (table, at_us) = open(caller, &session, &session.find(type_name)?.schema, &query, limit).await?;
    Ok(body::json(&json!({"type": type_name, "at_us": at_us, "count": table.count().await?})))
}

pub async fn rows(caller: &Caller, request: Request, type_name: &str) -> Result<Response, Error> {
    if request.version() < Version::HTTP_11 {
        return Err(Error::invalid(
            "cannot send a table over HTTP/1.0, where a truncated one would look complete: use HTTP/1.1 (in nginx: \
             `proxy_http_version 1.1`)",
        ));
    }
    let known = ["where", "sort", "limit", "columns", "tenant", "format", "escape", "bom", "integers", "timeout"];
    let query = Query::parse(request.uri(), &known)?;
    let named = |name: &str| FORMATS.into_iter().find(|format| format.1 == name).ok_or("write jsonl, json or csv");
    let accepted = accept::preferred(request.headers(), &FORMATS.map(|format| format.2)).unwrap_or(0);
    let (format, _, content_type) = query.value("format", named)?.unwrap_or(FORMATS[accepted]);
    if let Some(name) = ["escape", "bom"].into_iter().find(|name| query.text(name).is_some() && format != Format::Csv) {
        return Err(Error::invalid(format!("the parameter `{name}` applies only to CSV: add `format=csv`")));
    }
    if query.text("integers").is_some() && format == Format::Csv {
        return Err(Error::invalid("the parameter `integers` applies only to JSON: remove it"));
    }
    let (is_escaped, has_bom) = (query.text("escape").is_none() || query.flag("escape")?, query.flag("bom")?);
    let (session, limit) = caller.cluster.present_session(query.timeout(caller.deadline)?).await?;
    let names = query.names(&session.names)?;
    let (table, at_us) = open(caller, &session, &session.find(type_name)?.schema, &query, limit).await?;
    let mut batches = table.batches()?;
    // Until the first rows are there, a failure can still have its status.
    let mut next = batches.next().await?;
    let matching = batches.matched();
    let mut response = body::streamed(content_type, |writer| async move {
        let (mut out, mut is_first) = (if has_bom { CSV_BOM.to_vec() } else { Vec::new() }, true);
        match format {
            Format::Csv => batches.selection().write_csv_header(&mut out),
            Format::Json => out.push(b'['),
            Format::JsonLines => {}
        }
        while let Some(rows) = next {
            if format == Format::Json && !rows.is_empty() && !std::mem::take(&mut is_first) {
                out.push(b',');
            }
            let names = names.clone();
            let chunk = aside(move || {
                match format {
                    Format::Csv if is_escaped => rows.write_csv(&names, &mut out),
                    Format::Csv => rows.write_csv_with(CsvText::Unchanged, &names, &mut out),
                    Format::Json => write_items(&rows, &names, &mut out),
                    Format::JsonLines => rows.write_json_lines(&names, &mut out),
                }
                out
            });
            writer.write(chunk.await?).await?;
            (out, next) = (Vec::new(), batches.next().await?);
        }
        if format == Format::Json {
            out.extend(b"]\n");
        }
        writer.write(out).await
    });
    response.headers_mut().insert("ringhold-at-us", at_us.into());
    if let Some(matching) = matching {
        response.headers_mut().insert("ringhold-matching", matching.into());
    }
    Ok(response)
}

/// Checks the query, and takes a snapshot for it. Returns the table and its moment.
async fn open(
    caller: &Caller,
    session: &Session,
    schema: &Schema,
    query: &Query,
    limit: Duration,
) -> Result<(Table<Untyped>, u64), Error> {
    check(query, schema)?;
    let rows_max = query.number("limit")?;
    let tenant = query.other_tenant(&session.client.admin().within(limit)).await?;
    let snapshot = caller.snapshots.take(&session.client, limit).await?;
    if !snapshot.lacking().is_empty() {
        return Err(TableError::Incomplete(snapshot.lacking().to_vec()).into());
    }
    let mut table = snapshot.table_of(schema).limit(rows_max.unwrap_or(u64::MAX));
    if let Some(filter) = query.text("where") {
        table = table.filter(filter);
    }
    if let Some(sort) = query.text("sort") {
        table = table.sort(sort);
    }
    if let Some(columns) = query.text("columns") {
        table = table.columns(columns);
    }
    if let Some(tenant) = tenant {
        table = table.tenant(tenant);
    }
    Ok((table, snapshot.at_us()))
}

/// Checks the parameters `where`, `sort` and `columns`.
pub fn check(query: &Query, schema: &Schema) -> Result<(), Error> {
    query.value("where", |text| Filter::parse(text, &schema.state))?;
    query.value("sort", |text| Order::parse(text, &schema.state))?;
    query.value("columns", |text| Selection::parse(Some(text), &schema.state)).map(drop)
}

/// Appends rows as JSON objects with commas between them.
pub fn write_items(rows: &Rows, names: &TypeNames, out: &mut Vec<u8>) {
    let start = out.len();
    rows.write_json_lines(names, out);
    // JSON escapes line breaks within text.
    out[start..].iter_mut().filter(|byte| **byte == b'\n').for_each(|byte| *byte = b',');
    out.truncate(start.max(out.len().saturating_sub(1)));
}

/// Runs work that takes milliseconds on another thread, so that asks do not wait for it.
pub async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Error::new(Kind::Failed, format!("{error}: a bug of Ringhold")))
}
