//! The native side of `ringhold.admin`. Results pass through JSON, so they have the fields that the command line prints with `--json`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use ringhold_client::client::admin::{
    self, ActorType, CertificateRequest, DeadLetterList, Grant, MoveError, Permission, Quota, backup,
};
use ringhold_client::client::dynamic::{DecodedLetter, consumer_json, letter_filter, parse_reason};
use ringhold_client::client::{Code, Error};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::Senders;
use serde_json::{Value, json};

use crate::call::Call;
use crate::client::{Connection, seconds};
use crate::errors;
use crate::process::Local;
use crate::session::Session;

#[pyclass(frozen, module = "ringhold._native")]
pub struct Admin {
    session: Local<Arc<Session>>,
    timeout: Duration,
}

/// Selects dead letters by their numbers, their receiver's type and their reason.
type Letters = (Option<Vec<u64>>, Option<String>, Option<String>);

/// The code and the message of any error of the admin API.
struct Failure(Code, String);

#[pymethods]
impl Admin {
    #[new]
    fn new(connection: &Connection) -> PyResult<Admin> {
        let session = connection.session()?;
        Ok(Admin { session: Local::new(session.clone()), timeout: session.options.ask_deadline })
    }

    fn within(&self, timeout: f64) -> PyResult<Admin> {
        Ok(Admin { session: Local::new(self.session.get()?.clone()), timeout: seconds(timeout)? })
    }

    fn status(&self) -> PyResult<Call> {
        self.call(|admin| async move { Ok(json!(admin.status().await?)) })
    }

    fn nodes(&self) -> PyResult<Call> {
        self.call(|admin| async move { Ok(json!(admin.nodes().await?)) })
    }

    fn drain(&self, node: String, undo: bool) -> PyResult<Call> {
        self.call(|admin| async move {
            Ok(json!(if undo { admin.undrain(&node).await? } else { admin.drain(&node).await? }))
        })
    }

    fn remove_node(&self, node: String) -> PyResult<Call> {
        self.call(|admin| async move {
            let number = admin::find_node(&admin.status().await?, &node)?.number;
            Ok(admin.remove_node(number).await.map(|()| Value::Null)?)
        })
    }

    fn plan(&self) -> PyResult<Call> {
        self.call(|admin| async move { Ok(json!(admin.plan().await?)) })
    }

    fn rebalance(&self) -> PyResult<Call> {
        self.call(|admin| async move { Ok(json!(admin.rebalance(admin.plan().await?, |_, _| ()).await?)) })
    }

    fn backup(&self, directory: PathBuf) -> PyResult<Call> {
        self.call(|admin| async move { Ok(json!(admin.backup(directory, |_, _| ()).await?)) })
    }

    fn settings(&self) -> PyResult<Call> {
        self.call(|admin| async move {
            Ok(admin.settings().await?.into_iter().map(|each| (each.name, each.value)).collect())
        })
    }

    fn set_settings(&self, values: BTreeMap<String, String>) -> PyResult<Call> {
        self.call(|admin| async move {
            let values: Vec<(&str, &str)> =
                values.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            Ok(admin.set_settings(&values).await.map(|()| Value::Null)?)
        })
    }

    fn producers(&self) -> PyResult<Call> {
        self.call(|admin| async move { Ok(json!(admin.client().producers().await?)) })
    }

    fn delete_producer(&self, name: String) -> PyResult<Call> {
        self.call(|admin| async move { Ok(admin.client().delete_producer(&name).await.map(|()| Value::Null)?) })
    }

    fn consumers(&self) -> PyResult<Call> {
        self.call(|admin| async move { Ok(admin.client().consumers().await?.iter().map(consumer_json).collect()) })
    }

    fn delete_consumer(&self, type_name: String, name: String) -> PyResult<Call> {
        self.call(
            |admin| async move { Ok(admin.client().delete_consumer(&type_name, &name).await.map(|()| Value::Null)?) },
        )
    }

    fn tenants(&self) -> PyResult<Call> {
        self.call(|admin| async move { Ok(json!(admin.tenants().await?)) })
    }

    fn set_tenant(
        &self,
        name: String,
        actors: Option<u64>,
        memory_bytes: Option<u64>,
        messages_per_s: Option<u64>,
    ) -> PyResult<Call> {
        let quota = Quota { actors, memory_bytes, messages_per_s };
        self.call(|admin| async move { Ok(admin.set_tenant(&name, quota).await.map(|()| Value::Null)?) })
    }

    fn remove_tenant(&self, name: String) -> PyResult<Call> {
        self.call(|admin| async move { Ok(admin.remove_tenant(&name).await.map(|()| Value::Null)?) })
    }

    fn issue_certificate(
        &self,
        directory: PathBuf,
        role: &str,
        tenant: String,
        name: Option<String>,
        valid: Option<f64>,
    ) -> PyResult<Call> {
        let unknown =
            || PyValueError::new_err(format!("invalid role {role:?}: use \"observe\", \"use\" or \"operate\""));
        let role = Permission::ALL.into_iter().find(|known| known.to_string() == role).ok_or_else(unknown)?;
        let valid = valid.map(seconds).transpose()?;
        self.call(|admin| async move {
            let request = CertificateRequest::new(directory, Some(Grant { tenant, role }), name.as_deref(), valid)?;
            Ok(admin.issue_certificate(request).await?.to_json())
        })
    }

    fn revoke(&self, serial: String) -> PyResult<Call> {
        self.call(|admin| async move { Ok(admin.revoke(&serial, None).await.map(|()| Value::Null)?) })
    }

    fn revoked(&self) -> PyResult<Call> {
        self.call(|admin| async move { Ok(json!(admin.revoked().await?)) })
    }

    fn dead_letters(&self, which: Letters, limit: u32) -> PyResult<Call> {
        self.call(|admin| async move {
            let (list, types) = find_letters(&admin, which, limit).await?;
            let letters = list.letters.iter().map(|each| DecodedLetter::listed(&list, each, &types).json);
            Ok(json!({"matching": list.matching, "letters": letters.collect::<Value>(), "silent": list.silent}))
        })
    }

    /// Lists those of the newest dead letters that this connection, or also any actor, has sent. Their numbers are valid through any node.
    /// Counts the new failures of all clients of the session, and lists the newest first.
    fn failed_tells(&self, with_actors: bool, is_checked: bool) -> PyResult<Call> {
        let (clients, timeout) = (self.session.get()?.clients()?, self.timeout);
        self.call(move |admin| async move {
            let mut lists = Vec::new();
            for (index, client) in clients.iter().enumerate() {
                let is_first = with_actors && index == 0;
                let senders: &[_] = if is_first { &[Senders::Client, Senders::Actors] } else { &[Senders::Client] };
                match client.admin().within(timeout).new_failures(senders, is_checked).await {
                    Ok(list) => lists.push(list),
                    // The earlier failures count as reported, so no error may hide them.
                    Err(_) if lists.iter().any(|list| list.matching > 0) => break,
                    Err(error) => return Err(error.into()),
                }
            }
            let all = lists.iter().flat_map(|list| list.letters.iter().map(move |each| (list, each)));
            let mut letters = Vec::new();
            if let Some((list, newest)) = all.max_by_key(|(_, each)| each.letter.at_us) {
                letters.push(DecodedLetter::listed(list, newest, &admin.actor_types().await.unwrap_or_default()).json);
            }
            let matching: u64 = lists.iter().map(|list| list.matching).sum();
            let silent: Vec<_> = lists.iter().flat_map(|list| &list.silent).collect();
            Ok(json!({"matching": matching, "letters": letters, "silent": silent}))
        })
    }

    fn retry_dead_letters(&self, which: Letters) -> PyResult<Call> {
        self.call(|admin| async move {
            Ok(admin.retry_dead_letters(&find_letters(&admin, which, 0).await?.0).await?.to_json())
        })
    }

    fn drop_dead_letters(&self, which: Letters) -> PyResult<Call> {
        self.call(|admin| async move {
            Ok(admin.drop_dead_letters(&find_letters(&admin, which, 0).await?.0).await?.to_json())
        })
    }
}

impl Admin {
    fn call<F>(&self, work: impl FnOnce(admin::Admin) -> F) -> PyResult<Call>
    where
        F: Future<Output = Result<Value, Failure>> + Send + 'static,
    {
        let admin = self.session.get()?.client(0)?.admin().within(self.timeout);
        Ok(json_call(Box::pin(work(admin))))
    }
}

fn json_call(work: BoxFuture<'static, Result<Value, Failure>>) -> Call {
    Call::new(work, |py, result| match result {
        Ok(value) => Ok(py.import("json")?.call_method1("loads", (value.to_string(),))?.unbind()),
        Err(Failure(code, message)) => Err(errors::coded(py, code, message)),
    })
}

async fn find_letters(
    admin: &admin::Admin,
    which: Letters,
    limit: u32,
) -> Result<(DeadLetterList, Vec<ActorType>), Error> {
    let (numbers, to_type, reason) = which;
    let (reason, types) = (reason.as_deref().map(parse_reason).transpose()?, admin.actor_types().await?);
    let mut filter = letter_filter(to_type.as_deref(), reason, &types)?;
    filter.numbers = numbers;
    Ok((admin.dead_letters(&filter, limit).await?, types))
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure(error.code(), error.to_string())
    }
}

impl From<MoveError> for Failure {
    fn from(error: MoveError) -> Failure {
        Failure(error.cause.code(), error.to_string())
    }
}

impl From<backup::Error> for Failure {
    fn from(error: backup::Error) -> Failure {
        Failure(error.code(), error.to_string())
    }
}
