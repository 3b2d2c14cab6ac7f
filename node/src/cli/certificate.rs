//! `cluster certificate`, `revoke` and `revoked`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::{
    self, Authority, DEFAULT_TENANT, Grant, Issued, Permission, Principal, Role, SigningRequest, Token, TokenError,
    VALIDITY_YEARS, check_tenant, hex, unhex,
};
use ringhold_wire::wire::admin::{Request, Response, Revoked};
use serde_json::json;

use super::cluster::{another_answer, change};
use super::connect::{self, Connection};
use super::exit::{self, Failure};
use super::output::{Output, Table};
use super::values::{path, time};
use super::{Globals, config};
use crate::config::Config;
use crate::runtime::time::utc;

/// What certificate to issue.
#[derive(Args)]
pub struct Options {
    /// What it allows
    #[arg(long, value_enum)]
    role: For,

    /// The tenant that it is for
    #[arg(long, value_name = "NAME", default_value = DEFAULT_TENANT)]
    tenant: String,

    /// The holder's name in the audit log [default: the tenant's name]
    #[arg(long)]
    name: Option<String>,

    /// The folder [default: TENANT-ROLE; for a node's, `tls` in the data folder]
    #[arg(long, value_name = "FOLDER", value_parser = path())]
    out: Option<PathBuf>,

    /// How long it is valid: 12h, 720h [default: ten years]
    #[arg(long, value_name = "TIME", value_parser = time)]
    valid: Option<Duration>,

    /// Issue it here, with the ca.pem and ca.key in this folder, and ask no node
    #[arg(long, value_name = "FOLDER", value_parser = path())]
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
    /// Be a node of the cluster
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
    let failed = |why: tls::Error| Failure::new(exit::FAILED, why.to_string());
    check_tenant(&options.tenant).map_err(Failure::usage)?;
    let permission = options.role.permission();
    let folder = match (&options.out, permission) {
        (Some(folder), _) => folder.clone(),
        (None, Some(role)) => PathBuf::from(format!("{}-{role}", options.tenant)),
        (None, None) => node_folder(globals)?,
    };
    let has_authority = folder.join("ca.pem").exists();
    if !has_authority && fs::read_dir(&folder).is_ok_and(|mut entries| entries.next().is_some()) {
        let what = "is not empty and holds no authority's certificate (`ca.pem`): name another (--out)";
        return Err(Failure::usage(format!("{} {what}", folder.display())));
    }
    let file = folder.join(format!("{}.pem", role_of_files(&folder, permission)));
    let holder = tls::holder_of(&file).filter(|_| permission.is_some());
    let name = match (&options.name, &holder) {
        (Some(name), _) => name,
        // A renewal.
        (None, Some(holder)) if holder.grant.tenant == options.tenant => &holder.subject,
        (None, _) if permission.is_some() => &options.tenant,
        (None, _) => "Ringhold node",
    };
    let grant = permission.map(|role| Grant { tenant: options.tenant.clone(), role });
    if let (Some(holder), Some(grant)) = (&holder, &grant)
        && let Some(why) = differs(holder, name, grant)
    {
        let (folder, file) = (folder.display(), file.display());
        return Err(Failure::usage(format!(
            "{file} {why}, and would be replaced with its key: nothing was issued. Name another folder (--out), or delete what is in \
             {folder} first"
        )));
    }
    let (mut request, key) =
        SigningRequest::new(name, grant, &RealNetwork).map_err(|why| Failure::usage(why.to_string()))?;
    request.valid_s = options.valid.map(|valid| valid.as_secs().max(1));
    let write = |certificate: String, authority: &str| {
        write(&folder, permission, &Issued { certificate, key }, authority, output)
    };
    if let Some(authority) = &options.authority {
        if !authority.join("ca.key").exists() {
            let inner = authority.join("tls");
            let hint = if inner.join("ca.key").exists() {
                format!(": did you mean {}?", inner.display())
            } else {
                String::new()
            };
            return Err(Failure::usage(format!("{} has no ca.key{hint}", authority.display())));
        }
        let authority = Authority::open(authority, role_of_files(&folder, permission)).map_err(failed)?;
        let certificate = authority.sign_request(&request, &RealNetwork).map_err(failed)?;
        return write(certificate, authority.certificate());
    }
    connect::run(globals, async |node: &Connection| match node.cluster(Request::Certificate(request)).await? {
        Response::Certificate { certificate, authority } => write(certificate, &authority),
        _ => Err(another_answer()),
    })
}

/// Returns why a certificate is no renewal of another: it is for another holder, or its holder could do less with it.
fn differs(before: &Principal, name: &str, grant: &Grant) -> Option<String> {
    let Principal { subject, grant: had, .. } = before;
    // What a node creates for its machine, and what was made without a name, belongs to no person.
    let is_named = *subject != had.tenant && !subject.starts_with("Ringhold ");
    match () {
        () if is_named && subject != name => Some(format!("is the certificate of `{subject}`")),
        () if had.tenant != grant.tenant => Some(format!("is of the tenant `{}`", had.tenant)),
        () if had.role > grant.role => {
            Some(format!("has the role `{}`, which allows more than `{}`", had.role, grant.role))
        }
        () => None,
    }
}

/// Writes a certificate and its key to a folder, and the authority's certificate if the folder has none yet.
fn write(
    folder: &Path,
    permission: Option<Permission>,
    issued: &Issued,
    authority: &str,
    output: Output,
) -> Result<u8, Failure> {
    let failed = |why: tls::Error| Failure::new(exit::FAILED, why.to_string());
    let (role, has_authority) = (role_of_files(folder, permission), folder.join("ca.pem").exists());
    match has_authority {
        true => {
            let there = fs::read_to_string(folder.join("ca.pem")).unwrap_or_default();
            if there.trim() != authority.trim() {
                let what = "has certificates from another authority: name another folder (--out)";
                return Err(Failure::new(exit::FAILED, format!("{} {what}", folder.display())));
            }
            tls::replace_pair(folder, role, issued, &RealNetwork).map_err(failed)?;
        }
        false => {
            let parent = folder.parent().filter(|parent| !parent.as_os_str().is_empty());
            parent.map_or(Ok(()), fs::create_dir_all).map_err(|why| {
                Failure::new(exit::FAILED, format!("cannot create the folder of {}: {why}", folder.display()))
            })?;
            tls::write_folder(folder, authority, None, &[(role, issued.clone())], &RealNetwork).map_err(failed)?;
        }
    }
    let file = folder.join(format!("{role}.pem"));
    let (serial, expires_s) = tls::serial_of(&file).map_err(failed)?;
    let (serial, expires) = (hex(&serial), utc(expires_s * 1_000_000));
    let value = json!({
        "folder": folder.display().to_string(),
        "certificate": file.display().to_string(),
        "serial": serial,
        "expires": expires,
    });
    output.result(value, || {
        let how = match (permission, has_authority) {
            (Some(_), false) => format!("\n`--tls {}` uses it", folder.display()),
            (None, false) => "\nName it, its key and ca.pem in the node's configuration (`[tls]`)".into(),
            _ => "\nPrograms that use the folder take it for their next connection".into(),
        };
        format!("{} is valid until {expires} UTC, serial number {serial}{how}\n", file.display())
    });
    Ok(exit::OK)
}

/// Returns the role whose files the certificate replaces in a folder. In a node's own folder, programs on its machine use
/// the client's, which is to allow no more than it did.
fn role_of_files(folder: &Path, permission: Option<Permission>) -> Role {
    match permission {
        None => Role::Node,
        Some(Permission::Operate) if ["operator.pem", "node.pem"].iter().any(|file| folder.join(file).exists()) => {
            Role::Operator
        }
        Some(_) => Role::Client,
    }
}

/// Returns the `tls` folder in the data folder on this machine.
fn tls_folder(globals: &Globals) -> Result<PathBuf, Failure> {
    let config = Config::load(globals.config.as_deref(), &config::overrides(globals))?;
    Ok(config.node.data_dir.join("tls"))
}

/// Returns the folder in which a node on this machine has its certificate.
fn node_folder(globals: &Globals) -> Result<PathBuf, Failure> {
    let config = Config::load(globals.config.as_deref(), &config::overrides(globals))?;
    match &config.tls.certificate_file {
        Some(file) => {
            let what = format!("the node reads its certificate from {} (`[tls]`)", file.display());
            Err(Failure::usage(format!("{what}: name the folder with --out")))
        }
        None => tls_folder(globals),
    }
}

/// Returns the serial number and the expiry of what is to be revoked: a certificate's file, a join token or its file, or a
/// serial number.
fn revocable(which: &str) -> Result<(Vec<u8>, u64), Failure> {
    let path = Path::new(which);
    let text = if path.exists() { fs::read_to_string(path).unwrap_or_default() } else { which.into() };
    if text.trim_start().starts_with("rhjt") {
        // Without the token, which anyone who reads the error could use.
        let bad = |why: TokenError| Failure::usage(format!("the join token cannot be revoked: {why}"));
        let token: Token = text.parse().map_err(bad)?;
        return Ok((token.serial(), token.expires().as_secs()));
    }
    if path.exists() {
        return tls::serial_of(path).map_err(|why| Failure::usage(why.to_string()));
    }
    let what = "is neither a file, nor a join token, nor a serial number in hexadecimal";
    let serial = unhex(which).ok_or_else(|| Failure::usage(format!("`{which}` {what}")))?;
    // Its expiry is not known, but cannot be later than that of a certificate that is made now.
    const YEAR_S: u64 = 31_556_952;
    Ok((serial, RealNetwork.wall_us() / 1_000_000 + (VALIDITY_YEARS as u64 + 1) * YEAR_S))
}

pub fn revoke(globals: &Globals, which: &str, output: Output) -> Result<u8, Failure> {
    let (serial, expires_s) = revocable(which)?;
    if tls::serial_of(&tls_folder(globals)?.join("ca.pem")).is_ok_and(|(authority, _)| authority == serial) {
        let what = "is the cluster's authority, which cannot be revoked. Give the cluster a new one: docs/certificates.md says how";
        return Err(Failure::usage(format!("`{which}` {what}")));
    }
    connect::run(globals, async |node: &Connection| {
        let serial = hex(&serial);
        change(node, Request::Revoke { serial: serial.clone(), expires_s }).await?;
        output.result(json!({"revoked": serial}), || format!("{serial} is no longer accepted\n"));
        Ok(exit::OK)
    })
}

pub fn revoked(globals: &Globals, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |node: &Connection| {
        let Response::Revoked(revoked) = node.cluster(Request::Revoked).await? else { return Err(another_answer()) };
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
