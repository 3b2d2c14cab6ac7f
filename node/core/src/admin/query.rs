//! Answers the queries of [`ringhold_wire::wire::query`].

use ringhold_wire::wire::query::{Request, Response, TypeVersions};
use ringhold_wire::wire::{Code, Failed};

use super::Admin;

impl Admin {
    pub(super) fn query(&self, query: &Request) -> Result<Response, Failed> {
        match query {
            Request::TypeVersions => Ok(Response::TypeVersions(self.type_versions())),
            _ => Err(Failed::new(
                Code::UpgradeRequired,
                "cannot answer the query: the node runs an earlier release than the client. Upgrade the node first",
            )),
        }
    }

    fn type_versions(&self) -> TypeVersions {
        let mut versions = TypeVersions::default();
        for of in self.router.registry.types() {
            versions.insert(of.type_id, of.layout_hash, of.version);
        }
        versions
    }
}
