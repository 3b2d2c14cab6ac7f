//! Issues and renews a cluster's certificates. The operator keeps the authority's key in a secret that no pod mounts,
//! so nodes need no join tokens.
//!
//! | secret | certificates |
//! |---|---|
//! | `NAME-authority` | the authority's, with its key |
//! | `NAME-nodes` | the nodes', and an operator's as `client.pem` |
//! | `NAME-client` | the clients'; a tenant's are in `NAME-client-TENANT` |
//! | `NAME-http` | the gateway's |

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use crate::objects::{Names, RENEW};
use crate::reconcile::{Error, Round};

/// The validity of a certificate. It is renewed after `USED`, and nodes and clients load the new one without a restart.
const VALID: &str = "2160h";
const USED: Duration = Duration::from_secs(60 * 86_400);

/// The role and tenant of a certificate in a secret.
struct For<'a> {
    role: &'a str,
    tenant: &'a str,
}

impl Round<'_> {
    /// Ensures that all certificates exist and are not about to expire. Writes the nodes' certificates to the directory
    /// `nodes`.
    pub async fn certificates(&self) -> Result<(), Error> {
        let names = &self.names;
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), &names.namespace);
        let nodes = format!("{}-nodes", names.cluster);
        let [of_node, of_operator] = ["node", "operate"].map(|role| For { role, tenant: "default" });
        self.secret(&secrets, &nodes, &[of_node, of_operator]).await?;
        let secret = secrets.get(&nodes).await?;
        write(&self.folder("nodes"), &secret)?;

        let client = format!("{}-client", names.cluster);
        self.secret(&secrets, &client, &[For { role: "use", tenant: "default" }]).await?;
        for tenant in &self.cluster.spec.tenants {
            let of_tenant = For { role: "use", tenant: &tenant.name };
            self.secret(&secrets, &format!("{client}-{}", tenant.name), &[of_tenant]).await?;
        }
        if self.cluster.spec.gateway.is_some() {
            self.secret(&secrets, &names.gateway(), &[For { role: "observe", tenant: "default" }]).await?;
        }
        Ok(())
    }

    async fn secret(&self, secrets: &Api<Secret>, name: &str, certificates: &[For<'_>]) -> Result<(), Error> {
        let there = secrets.get_opt(name).await?;
        there.iter().try_for_each(|there| self.check_ours("Secret", there))?;
        let renew = there.and_then(|secret| secret.annotations().get(RENEW)?.parse::<Timestamp>().ok());
        if renew.is_some_and(|at| at > Timestamp::now()) {
            return Ok(());
        }
        let (authority, folder) = (self.authority(secrets).await?, self.folder(name));
        for For { role, tenant } in certificates {
            let (authority, folder) = (authority.to_string_lossy(), folder.to_string_lossy());
            let to = ["cluster", "certificate", "--authority", &authority, "--out", &folder];
            let what = ["--role", role, "--tenant", tenant, "--valid", VALID];
            self.ringhold.run::<Value>(self.folder.path(), &[&to[..], &what[..]].concat()).await?;
        }
        let renew = Timestamp::now() + USED;
        self.apply(secret_of(&self.names, name, &folder, Some(renew))?).await?;
        tracing::info!(secret = name, "issued certificates");
        Ok(())
    }

    /// Returns a directory with the authority's certificate and key. Creates the authority if the cluster is new.
    async fn authority(&self, secrets: &Api<Secret>) -> Result<PathBuf, Error> {
        let (name, folder) = (format!("{}-authority", self.names.cluster), self.folder("authority"));
        if folder.exists() {
            return Ok(folder);
        }
        if let Some(secret) = secrets.get_opt(&name).await? {
            self.check_ours("Secret", &secret)?;
            write(&folder, &secret)?;
            return Ok(folder);
        }
        if secrets.get_opt(&format!("{}-nodes", self.names.cluster)).await?.is_some() {
            return Err(Error::AuthorityLost { secret: name });
        }
        let data = self.folder("founded");
        let founds = ["cluster", "init", "--data-dir", &data.to_string_lossy()];
        self.ringhold.run::<Value>(self.folder.path(), &founds).await?;
        fs::create_dir(&folder)?;
        for file in ["ca.pem", "ca.key"] {
            fs::rename(data.join("tls").join(file), folder.join(file))?;
        }
        let secret =
            serde_json::from_value(secret_of(&self.names, &name, &folder, None)?).expect("a secret was written");
        match secrets.create(&PostParams::default(), &secret).await {
            // Another operator instance, about to exit, has created the authority first. A cluster has only one.
            Err(kube::Error::Api(why)) if why.code == 409 => write(&folder, &secrets.get(&name).await?)?,
            created => drop(created?),
        }
        Ok(folder)
    }
}

/// Returns a secret that contains the files of a directory.
fn secret_of(names: &Names, name: &str, folder: &Path, renew: Option<Timestamp>) -> io::Result<Value> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        files.insert(entry.file_name().to_string_lossy().into_owned(), ByteString(fs::read(entry.path())?));
    }
    Ok(names.secret(name, json!(files), renew))
}

/// Writes a secret's files to a new directory. Only this user can read the parent directory.
fn write(folder: &Path, secret: &Secret) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for (name, ByteString(bytes)) in secret.data.iter().flatten() {
        fs::write(folder.join(name), bytes)?;
    }
    Ok(())
}
