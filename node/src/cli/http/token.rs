//! `http token`: the bearer tokens of `ringhold http --login`.

use std::io::{Write, stderr, stdin};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::{AccessToken, DEFAULT_TENANT};
use serde_json::json;

use crate::cli::output::{Output, Table};
use crate::cli::{Globals, connect};
use crate::client::admin::nodes::Nodes;
use crate::client::admin::{Admin, Grant, IssuedCertificate, Permission, TokenRequest};
use crate::client::dynamic::check_other_tenant;
use crate::client::text::explain;
use crate::client::{self, Code};
use crate::exit::{self, Failure};
use crate::secrets::secret_text;
use crate::values::{path, time};
use ringhold_node::runtime::time::utc;

/// The number of hexadecimal digits in the serial numbers that Ringhold issues.
const SERIAL_DIGITS: usize = 32;

#[derive(Subcommand)]
pub enum Command {
    /// Create a token for a tenant and a role, and print it
    ///
    /// The token is printed once, and is stored nowhere. Clients send it as `Authorization: Bearer TOKEN`.
    Create(Create),

    /// List the tokens that the cluster has issued
    List,

    /// Revoke a token at all gateways and nodes
    Revoke {
        /// The token's name, its serial number, or the token itself; - reads one of them from stdin
        #[arg(value_name = "TOKEN")]
        which: String,

        /// Accepted for scripts: the command never asks for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Args)]
pub struct Create {
    /// The holder's name in the audit log
    #[arg(long)]
    name: String,

    /// The token's role: observe, use or operate
    #[arg(long)]
    role: Permission,

    /// The token's tenant
    #[arg(long, value_name = "NAME", default_value = DEFAULT_TENANT)]
    tenant: String,

    /// How long the token is valid
    #[arg(long, value_name = "TIME", default_value = "8760h", value_parser = time)]
    valid: Duration,

    /// Sign locally with the ca.pem and ca.key in this directory; no node checks the tenant or records the token
    #[arg(long, value_name = "DIR", value_parser = path())]
    authority: Option<PathBuf>,
}

pub fn run(command: &Command, globals: &Globals, output: Output) -> Result<u8, Failure> {
    match command {
        Command::Create(options) => create(options, globals, output)?,
        Command::List => list(globals, output)?,
        Command::Revoke { which, .. } if which == "-" => revoke(read_token()?.trim(), globals, output)?,
        Command::Revoke { which, .. } => revoke(which.trim(), globals, output)?,
    }
    Ok(exit::OK)
}

fn create(options: &Create, globals: &Globals, output: Output) -> Result<(), Failure> {
    let Create { name, role, tenant, valid, authority } = options;
    let request = TokenRequest::new(Grant { tenant: tenant.clone(), role: *role }, name, *valid)?;
    let token = match authority {
        Some(authority) => request.sign_with(authority)?,
        None => connect::run(globals, async |admin| {
            // The node refuses an unknown tenant too, but suggests no other name.
            check_other_tenant(&admin.tenancy().await?, tenant)?;
            Ok(admin.issue_token(request).await?)
        })?,
    };
    let (serial, expires) = (token.serial(), utc(token.expires_s() * 1_000_000));
    output.result(json!({"token": token.to_string(), "serial": serial, "expires": expires}), || {
        let _ = writeln!(
            stderr(),
            "this token cannot be shown again. It is valid until {expires} UTC, serial number {serial}"
        );
        format!("{token}\n")
    });
    Ok(())
}

/// The tokens in the cluster's records and in the logs of the nodes that answer, each with its state.
struct Tokens {
    all: Vec<(IssuedCertificate, &'static str)>,
    /// A line for each node that does not answer.
    warnings: Vec<String>,
    /// Why the cluster's records cannot be read.
    no_records: Option<client::Error>,
}

async fn tokens(options: client::Options, admin: &Admin) -> Result<Tokens, Failure> {
    let nodes = Nodes::new(options);
    nodes.keep_alive(Ok(admin.client().clone()))?;
    let (revoked, recorded) = (admin.revoked().await?, admin.access_tokens().await);
    let no_records = recorded.as_ref().err().cloned();
    let (issued, answers) = nodes.issued_certificates_with(recorded.unwrap_or_default()).await?;
    let now_s = RealNetwork.wall_us() / 1_000_000;
    let with_state = |token: IssuedCertificate| {
        let is_revoked = revoked.iter().any(|one| one.serial == token.serial);
        let has_expired = token.expires_s.is_some_and(|expires_s| expires_s < now_s);
        let state = match (has_expired, is_revoked) {
            (true, _) => "expired",
            (false, true) => "revoked",
            (false, false) => "valid",
        };
        (token, state)
    };
    let warn = |(node, why)| match no_records {
        Some(_) => format!("the tokens created through node {node} are missing: {}", explain(why)),
        None => {
            format!("node {node} does not answer: of its tokens, only those that the cluster has recorded are known")
        }
    };
    let warnings = answers.silent.iter().map(warn).collect();
    Ok(Tokens { all: issued.into_iter().filter(|one| one.is_token).map(with_state).collect(), warnings, no_records })
}

fn list(globals: &Globals, output: Output) -> Result<(), Failure> {
    let options = connect::options(globals)?;
    let Tokens { all, warnings, .. } = connect::run(globals, async |admin| tokens(options, admin).await)?;
    let (mut rows, mut table) = (Vec::new(), Table::new(["NAME", "TENANT", "ROLE", "STATE", "EXPIRES", "SERIAL"]));
    for (IssuedCertificate { serial, name, grant, issued, by, expires_s, .. }, state) in all {
        let (tenant, role) = grant.map(|grant| (grant.tenant, grant.role.to_string())).unwrap_or_default();
        let expires = expires_s.map(|expires_s| utc(expires_s * 1_000_000)).unwrap_or_default();
        rows.push(json!({
            "name": name, "tenant": tenant, "role": role, "state": state, "expires": expires, "serial": serial,
            "issued": issued, "by": by,
        }));
        table.row([name, tenant, role, state.to_owned(), expires, serial]);
    }
    output.result(json!({"tokens": rows, "warnings": warnings}), || {
        warnings.iter().fold(table.text(), |text, warning| format!("{text}warning: {warning}\n"))
    });
    Ok(())
}

/// Reads stdin, which may also have the token in a header, as files for `curl -H @FILE` do.
fn read_token() -> Result<String, Failure> {
    let text =
        secret_text(stdin()).map_err(|why| Failure::usage(format!("cannot read the token from stdin: {why}")))?;
    Ok(text[text.find(AccessToken::PREFIX).unwrap_or(0)..].into())
}

fn revoke(which: &str, globals: &Globals, output: Output) -> Result<(), Failure> {
    let options = connect::options(globals)?;
    let serial = connect::run(globals, async |admin| {
        let (serial, expires_s) = if which.starts_with(AccessToken::PREFIX) {
            let token: AccessToken = which.parse().map_err(|why: String| Failure::usage(why))?;
            (token.serial(), Some(token.expires_s()))
        } else if which.len() == SERIAL_DIGITS && which.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            (which.to_ascii_lowercase(), None)
        } else {
            let token = named(which, tokens(options, admin).await?)?;
            (token.serial, token.expires_s)
        };
        admin.revoke(&serial, expires_s).await?;
        Ok(serial)
    })?;
    output.result(json!({"revoked": serial}), || format!("{serial} is no longer accepted\n"));
    Ok(())
}

/// Returns the only valid token with a name.
fn named(name: &str, Tokens { all, warnings, no_records }: Tokens) -> Result<IssuedCertificate, Failure> {
    // Another token of this name could remain valid unnoticed.
    if let Some(cause) = no_records.filter(|_| !warnings.is_empty()) {
        let why = format!("cannot look up `{name}` while nodes do not answer: give the serial number or the token");
        return Err(Failure::coded(Code::Unavailable, why).and(&warnings.join("\n")).and(&explain(&cause)));
    }
    for warning in warnings {
        let _ = writeln!(stderr(), "warning: {warning}");
    }
    let valid = all.into_iter().filter(|(token, state)| token.name == name && *state == "valid");
    let mut valid: Vec<_> = valid.map(|(token, _)| token).collect();
    match valid.len() {
        1 => Ok(valid.remove(0)),
        0 => Err(Failure::usage(format!(
            "no node has a record of a valid token named `{name}`: see `ringhold http token list`, or give the serial number or the token"
        ))),
        several => Err(Failure::usage(format!(
            "{several} valid tokens are named `{name}`: revoke one by its serial number, which `ringhold http token list` shows"
        ))),
    }
}
