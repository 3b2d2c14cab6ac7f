//! `cluster certificate`, `revoke` and `revoked`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use ringhold_wire::tls::{self, DEFAULT_TENANT, Token, TokenError, check_tenant, unhex};
use serde_json::json;

use super::connect;
use super::output::{Output, Table};
use super::{Globals, config};
use crate::client::admin::{CertificateRequest, Grant, Permission, Revoked};
use crate::config::Config;
use crate::exit::{self, Failure};
use crate::values::{path, time};
use ringhold_node::runtime::time::utc;

/// The certificate to issue.
#[derive(Args)]
pub struct Options {
    /// The certificate's role
    #[arg(long, value_enum)]
    role: For,

    /// The certificate's tenant
    #[arg(long, value_name = "NAME", default_value = DEFAULT_TENANT)]
    tenant: String,

    /// The holder's name in the audit log [default: the tenant's name]
    #[arg(long)]
    name: Option<String>,

    /// The directory to write to [default: TENANT-ROLE; for a node, `tls` in the data directory]
    #[arg(long, value_name = "DIR", value_parser = path())]
    out: Option<PathBuf>,

    /// How long the certificate is valid: 12h, 720h [default: ten years]
    #[arg(long, value_name = "TIME", value_parser = time)]
    valid: Option<Duration>,

    /// Sign locally with the ca.pem and ca.key in this directory, without a node
    #[arg(long, value_name = "DIR", value_parser = path())]
    authority: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum For {
    /// Only read
    Observe,
    /// Also send messages to actors
    Use,
    /// Also change the cluster
    Operate,
    /// Act as a node of the cluster
    Node,
}

impl For {
    fn permission(self) -> Option<Permission> {
        match self {
            For::Observe => Some(Permission::Observe),
            For::Use => Some(Permission::Use),
            For::Operate => Some(Permission::Operate),
            For::Node => None,
        }
    }
}

pub fn issue(globals: &Globals, options: &Options, output: Output) -> Result<u8, Failure> {
    check_tenant(&options.tenant).map_err(Failure::usage)?;
    let permission = options.role.permission();
    let directory = match (&options.out, permission) {
        (Some(directory), _) => directory.clone(),
        (None, Some(role)) => PathBuf::from(format!("{}-{role}", options.tenant)),
        (None, None) => node_directory(globals)?,
    };
    let grant = permission.map(|role| Grant { tenant: options.tenant.clone(), role });
    let request = CertificateRequest::new(directory, grant, options.name.as_deref(), options.valid)
        .map_err(|error| Failure::from(error).and("`--out` sets the directory, and `--name` sets the holder"))?;
    let certificate = match &options.authority {
        Some(authority) => request.sign_with(authority)?,
        None => connect::run(globals, async |admin| Ok(admin.issue_certificate(request).await?))?,
    };
    output.result(certificate.to_json(), || format!("{certificate}\n"));
    Ok(exit::OK)
}

/// Returns the directory that contains the certificate of the node on this machine.
fn node_directory(globals: &Globals) -> Result<PathBuf, Failure> {
    let config = Config::load(globals.config.as_deref(), &config::overrides(globals))?;
    match &config.tls.certificate_file {
        Some(file) => {
            let what = format!("the node reads its certificate from {} (`[tls]`)", file.display());
            Err(Failure::usage(format!("{what}: name the directory with --out")))
        }
        None => Ok(config.node.data_dir.join("tls")),
    }
}

/// Returns the serial number and, if known, the expiry of a certificate's file, a join token or its file, or a serial
/// number.
fn revocable(which: &str) -> Result<(Vec<u8>, Option<u64>), Failure> {
    let path = Path::new(which);
    let text = if path.exists() { fs::read_to_string(path).unwrap_or_default() } else { which.into() };
    if text.trim_start().starts_with("rhjt") {
        // Without the token, which anyone who reads the error could use.
        let bad = |why: TokenError| Failure::usage(format!("cannot revoke the join token: {why}"));
        let token: Token = text.parse().map_err(bad)?;
        return Ok((token.serial(), Some(token.expires().as_secs())));
    }
    if path.exists() {
        let (serial, expires_s) = tls::serial_of(path).map_err(|why| Failure::usage(why.to_string()))?;
        return Ok((serial, Some(expires_s)));
    }
    let what = "is neither a file, nor a join token, nor a serial number in hexadecimal";
    let serial = unhex(which).ok_or_else(|| Failure::usage(format!("`{which}` {what}")))?;
    Ok((serial, None))
}

pub fn revoke(globals: &Globals, which: &str, output: Output) -> Result<u8, Failure> {
    let (serial, expires_s) = revocable(which)?;
    connect::run(globals, async |admin| {
        let serial = hex::encode(&serial);
        admin.revoke(&serial, expires_s).await?;
        output.result(json!({"revoked": serial}), || format!("{serial} is no longer accepted\n"));
        Ok(exit::OK)
    })
}

pub fn revoked(globals: &Globals, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let revoked = admin.revoked().await?;
        let expires = |one: &Revoked| utc(one.expires_s * 1_000_000);
        let rows: Vec<_> = revoked.iter().map(|one| json!({"serial": one.serial, "expires": expires(one)})).collect();
        output.result(json!({"revoked": rows}), || {
            let mut table = Table::new(["SERIAL", "EXPIRES BY"]);
            revoked.iter().for_each(|one| table.row([one.serial.clone(), expires(one)]));
            table.text()
        });
        Ok(exit::OK)
    })
}
