//! The native side of `Cluster.deploy`.

use std::sync::Arc;
use std::time::Duration;

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use ringhold_actor::json::schema_to_text;
use ringhold_actor::schema::Schema;
use ringhold_actor::schema::lineage::Edits;
use ringhold_client::client::admin::deploy::{check_progress, outlast_deploy, unconverted, unconverted_lines};
use ringhold_client::client::{Client, Error, Options};
use ringhold_wire::wire::program::DeploySource;

use crate::call::{Call, Spawned};
use crate::errors;
use crate::session::Session;

/// How long the nodes may take to start a revision.
const START_TIMEOUT: Duration = Duration::from_secs(300);

pub fn source_schemas(client: Client) -> PyResult<Call> {
    let work = async move {
        let program = client.admin().program().await?;
        let current = program.revisions.into_iter().find(|revision| Some(revision.number) == program.current);
        let is_of_source = |name: &str| current.iter().flat_map(|revision| &revision.types).any(|of| of.name == name);
        let types = client.admin().actor_types().await?;
        let schemas = types.iter().filter(|of| is_of_source(&of.schema.name)).map(|of| schema_to_text(&of.schema));
        let schemas: Vec<String> = schemas.collect();
        Ok((current.map(|revision| revision.sha256), schemas))
    };
    Ok(Call::new(work, finish))
}

pub fn deploy(session: Arc<Session>, source: DeploySource, edits: Edits) -> PyResult<Call> {
    let (first, process) = (session.client(0)?, session.process);
    let mut options = without_types(&session);
    let work = async move {
        let members = first.admin().owners().await?.nodes;
        outlast_deploy(&mut options, members.into_iter().map(|(_, address)| address));
        let client = Client::connect(options).await?;
        let deployed = client.admin().deploy(source, edits).await?;
        let progress = client.admin().await_deploy(deployed.revision.number, START_TIMEOUT).await?;
        check_progress(&deployed, &progress).map_err(Error::Failed)?;
        Ok(unconverted_lines(&unconverted(&deployed, &progress)))
    };
    let work = async move { session.while_open(Spawned::new(process, work)).await.unwrap_or(Err(Error::Closed)) };
    Ok(Call::new(work, finish))
}

/// Opens another session, unless this one has learned exactly the cluster's layouts and defaults.
pub async fn renewed(session: Arc<Session>) -> Result<Option<Arc<Session>>, Error> {
    let types = Client::connect(without_types(&session)).await?.admin().actor_types().await?;
    let is_learned = |schema: &Schema| {
        let learned = session.find(&schema.name).map(|of| of.schema);
        learned.is_some_and(|of| (&of.state, &of.message, &of.reply) == (&schema.state, &schema.message, &schema.reply))
    };
    if types.len() == session.type_names().len() && types.iter().all(|of| is_learned(&of.schema)) {
        return Ok(None);
    }
    Session::open(session.process, Options { addresses: session.addresses(), ..session.options.clone() })
        .await
        .map(Some)
}

/// The nodes may refuse the session's own clients after a deploy, because those name their layouts.
fn without_types(session: &Session) -> Options {
    Options { admin: true, addresses: session.addresses(), ..session.options.clone() }
}

fn finish<T: for<'py> IntoPyObject<'py>>(py: Python<'_>, result: Result<T, Error>) -> PyResult<Py<PyAny>> {
    result.map_err(|error| errors::of_client(py, &error))?.into_py_any(py)
}
