//! Deploys the source file in the ConfigMap that `spec.program` names, whenever its content changes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use serde_json::{Value, json};

use crate::command;
use crate::reconcile::{Error, Round, hash};
use crate::resource::Status;

/// Stands in `status.program` after a deploy that has failed. It may have replaced the program, so any content is deployed again.
const UNKNOWN: &str = "unknown";
/// Stands there from the founding of a cluster until its first deploy. Until then, the nodes would refuse a configuration that names
/// the program's types.
pub const AWAITED: &str = "awaited";

impl Round<'_> {
    /// Deploys changed content. A rollback by hand therefore stays until the next change.
    pub async fn program(&self, status: &mut Status) -> Result<(), Error> {
        let Some(program) = &self.cluster.spec.program else { return Ok(()) };
        let invalid = |why| Error::Program { config_map: program.config_map.clone(), why };
        let maps: Api<ConfigMap> = Api::namespaced(self.client.clone(), &self.names.namespace);
        let found = maps.get_opt(&program.config_map).await?.ok_or_else(|| invalid("it does not exist".into()))?;
        let data = found.data.unwrap_or_default();
        let wanted = hash(&json!(data));
        if status.program.as_ref() == Some(&wanted) {
            return Ok(());
        }
        let (name, text) = source_file(&data).map_err(|why| invalid(why.into()))?;
        // The key may start with a dash.
        let file = format!("./{name}");
        std::fs::write(self.folder(name), text)?;
        let mut args = vec!["deploy".into(), file, "--wait=2m".into()];
        if self.has_program().await? {
            args.extend(options(&data));
        }
        let deployed = self.ask::<Value>(&args.iter().map(String::as_str).collect::<Vec<_>>()).await;
        if deployed.is_ok() {
            status.program = Some(wanted);
        } else if status.program.as_deref() != Some(AWAITED) || self.has_program().await? {
            status.program = Some(UNKNOWN.into());
        }
        match deployed {
            Ok(deployed) => {
                let (revision, unconverted) = (&deployed["revision"], &deployed["unconverted"]);
                tracing::info!(cluster = self.names.cluster, %revision, %unconverted, "deployed {name}");
                Ok(())
            }
            Err(Error::Command(command::Error::Failed { message, .. })) => Err(invalid(message)),
            Err(why) => Err(why),
        }
    }

    /// A new cluster has no fields to drop or rename.
    async fn has_program(&self) -> Result<bool, Error> {
        Ok(!self.ask::<Value>(&["program"]).await?["current"].is_null())
    }
}

/// Returns the name and the text of the only Rust file.
fn source_file(data: &BTreeMap<String, String>) -> Result<(&String, &String), &'static str> {
    let mut files = data.iter().filter(|(name, _)| name.ends_with(".rs"));
    match (files.next(), files.next()) {
        (Some(file), None) => Ok(file),
        _ => Err("it needs exactly one key that ends in `.rs`. For Python, store the result of `ringhold translate`"),
    }
}

/// Turns each word of the keys `drop` and `rename` into an option.
fn options(data: &BTreeMap<String, String>) -> Vec<String> {
    let mut options = Vec::new();
    for key in ["drop", "rename"] {
        let words = data.get(key).into_iter().flat_map(|words| words.split_whitespace());
        options.extend(words.map(|word| format!("--{key}={word}")));
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_map_has_one_file_and_its_words_stay_values() {
        let mut data = BTreeMap::from([("drop".into(), "a.b\n--rollback".into()), ("rename".into(), "a.c=d".into())]);
        assert_eq!(options(&data), ["--drop=a.b", "--drop=--rollback", "--rename=a.c=d"]);
        assert!(source_file(&data).is_err());
        data.insert("bank.rs".into(), "text".into());
        assert_eq!(source_file(&data).unwrap().1, "text");
        data.insert("shop.rs".into(), "text".into());
        assert!(source_file(&data).is_err());
    }
}
