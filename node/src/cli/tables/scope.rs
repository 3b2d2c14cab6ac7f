//! Whose actors a command is about, and the snapshot in which it reads them.

use std::time::Duration;

use ringhold_actor::json::TypeNames;
use ringhold_actor::schema::Schema;
use ringhold_wire::tls::DEFAULT_TENANT;
use ringhold_wire::wire::{ActorType, Tenancy};
use tokio::time::timeout;

use super::waiting::interruptible;
use crate::cli::output::{counted, printable};
use crate::client::admin::Admin;
use crate::client::dynamic::{check_other_tenant, find_type, type_names};
use crate::client::{Client, Snapshot, Table, TableError, Untyped};
use crate::exit::Failure;

/// How long to wait for the nodes to release a snapshot. Otherwise the snapshot expires.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The actors of one tenant in the cluster of a node.
pub struct Scope<'a> {
    pub client: &'a Client,
    /// How long each wait for the nodes may take.
    pub limit: Duration,
    pub types: Vec<ActorType>,
    pub tenant: String,
    tenancy: Tenancy,
}

impl<'a> Scope<'a> {
    /// Asks the node for its types and tenants. Without a tenant's name, it is the client's own.
    pub async fn of(admin: &'a Admin, tenant: Option<&str>) -> Result<Scope<'a>, Failure> {
        let (tenancy, types) = (admin.tenancy().await?, admin.actor_types().await?);
        let mut scope =
            Scope { client: admin.client(), limit: admin.timeout(), types, tenant: tenancy.own.clone(), tenancy };
        tenant.map(|name| scope.enter(name)).transpose()?;
        Ok(scope)
    }

    /// Changes to another tenant's actors.
    pub fn enter(&mut self, name: &str) -> Result<(), Failure> {
        check_other_tenant(&self.tenancy, name)?;
        self.tenant = name.into();
        Ok(())
    }

    /// Returns the tenant for requests: `None` for the client's own.
    pub fn other_tenant(&self) -> Option<&str> {
        (self.tenant != self.tenancy.own).then_some(&self.tenant)
    }

    pub fn schema(&self, name: &str) -> Result<&Schema, Failure> {
        Ok(&find_type(&self.types, name)?.schema)
    }

    pub fn names(&self) -> TypeNames {
        type_names(&self.types)
    }

    /// Returns whether all tenants have the same actors of a type.
    pub fn is_shared(&self, schema: &Schema) -> bool {
        self.tenancy.shared.contains(&schema.type_id())
    }

    /// Returns whether the actors of a type belong to another tenant. Shared actors belong to the default tenant.
    pub fn is_foreign(&self, schema: &Schema) -> bool {
        self.is_shared(schema) && self.tenant != DEFAULT_TENANT
    }

    /// Refuses to change shared actors on behalf of another tenant.
    pub fn check_changes(&self, schema: &Schema) -> Result<(), Failure> {
        match self.other_tenant().filter(|_| self.is_shared(schema)) {
            None => Ok(()),
            Some(tenant) => Err(Failure::usage(format!(
                "cannot change `{}` for tenant `{tenant}` alone: all tenants share its actors. `--tenant \
                 {DEFAULT_TENANT}` changes them for all",
                schema.name
            ))),
        }
    }

    /// Names the cluster, and the tenant if there are several.
    pub fn place(&self) -> String {
        let cluster = format!("cluster `{}`", printable(&self.client.welcome().node.cluster));
        match self.tenant == DEFAULT_TENANT && self.tenancy.others.is_empty() {
            true => cluster,
            false => format!("tenant `{}` of {cluster}", self.tenant),
        }
    }

    /// Names them before a change. Clusters often have the same name, so it adds the id and the node.
    pub fn exact_place(&self) -> String {
        let welcome = self.client.welcome();
        printable(&format!("{} ({}, with node `{}`)", self.place(), welcome.home, welcome.node.name))
    }

    /// Formats a number of actors of a type.
    pub fn counted(&self, actors: u64, schema: &Schema) -> String {
        let shared = if self.is_shared(schema) { " (which all tenants share)" } else { "" };
        format!("{} of `{}`{shared}", counted(actors, "actor"), schema.name)
    }

    pub fn table(&self, snapshot: &Snapshot, schema: &Schema, filter: Option<&str>) -> Table<Untyped> {
        let mut table = snapshot.table_of(schema);
        if let Some(filter) = filter {
            table = table.filter(filter);
        }
        if let Some(tenant) = self.other_tenant() {
            table = table.tenant(tenant);
        }
        table
    }

    /// Takes a snapshot, reads it, and closes it even after a failure.
    pub async fn read<T>(
        &self,
        lacking: IfLacking,
        read: impl AsyncFnOnce(&Snapshot) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let snapshot = interruptible(async { Ok(self.client.snapshot_within(self.limit).await?) }).await?;
        let result = match lacking {
            IfLacking::Fail(hint) if !snapshot.lacking().is_empty() => {
                Err(Failure::from(TableError::Incomplete(snapshot.lacking().to_vec())).and(hint))
            }
            _ => interruptible(read(&snapshot)).await,
        };
        let _ = timeout(CLOSE_TIMEOUT, snapshot.close()).await;
        result
    }
}

/// How to treat a snapshot that lacks shards.
#[derive(Clone, Copy)]
pub enum IfLacking {
    /// Fail, and add this line.
    Fail(&'static str),
    Read,
}
