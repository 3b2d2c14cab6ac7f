//! Runs the HTTP gateway: a deployment of `ringhold http --login` behind a service, both named `NAME-http`.
//!
//! The gateway stores nothing, and each request acts with its own token. So its pods need no disk, and their certificate has
//! only the role `observe`.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use serde_json::{Value, json};

use crate::merge::merge;
use crate::objects::{CERTIFICATES, INSTANCE, Names, container_security, pod_security};
use crate::reconcile::{Error, Round, gone};
use crate::resource::{Gateway, Spec};

const APPLICATION: &str = "ringhold-http";
const PORT: u16 = 7481;
const HTTPS: &str = "/etc/ringhold/https";
/// How many nodes a gateway is told of. It learns the others from them.
const ADDRESSES_MAX: u32 = 3;

impl Names {
    /// Returns the name of the gateway's deployment, service and secret.
    pub fn gateway(&self) -> String {
        format!("{}-http", self.cluster)
    }

    /// These differ from the nodes' labels, so that neither the nodes' service nor their disruption budget selects a gateway.
    fn gateway_labels(&self) -> Value {
        json!({"app.kubernetes.io/name": APPLICATION, INSTANCE: self.cluster})
    }

    fn gateway_object(&self, kind: (&str, &str), spec: Value) -> Value {
        let more = json!({"metadata": {"labels": self.gateway_labels()}, "spec": spec});
        self.object(kind, &self.gateway(), json!({}), more)
    }
}

impl Round<'_> {
    /// Creates, updates or removes the gateway. Call it once the nodes match the spec, because clients are upgraded last.
    pub async fn gateway(&self) -> Result<(), Error> {
        let (names, spec) = (&self.names, &self.cluster.spec);
        if let Some(gateway) = &spec.gateway {
            if gateway.tls_secret.is_none() && gateway.public_url.is_none() {
                return Err(Error::GatewayUnencrypted);
            }
            self.apply(service(names)).await?;
            return self.apply(deployment(names, spec, gateway)).await;
        }
        // The service is created first and deleted last, so it shows whether anything is left.
        let services: Api<Service> = Api::namespaced(self.client.clone(), &names.namespace);
        let name = names.gateway();
        if services.get_opt(&name).await?.is_none_or(|there| self.check_ours("Service", &there).is_err()) {
            return Ok(());
        }
        self.stop_gateway().await?;
        gone(services.delete(&name, &DeleteParams::default()).await)
    }

    /// Creates the deployment again that [`Round::stop_gateway`] has deleted.
    pub async fn resume_gateway(&self) -> Result<(), Error> {
        let (names, name) = (&self.names, self.names.gateway());
        let services: Api<Service> = Api::namespaced(self.client.clone(), &names.namespace);
        let deployments: Api<Deployment> = Api::namespaced(self.client.clone(), &names.namespace);
        let is_stopped = self.cluster.spec.gateway.is_some()
            && deployments.get_opt(&name).await?.is_none()
            && services.get_opt(&name).await?.is_some();
        if is_stopped { self.gateway().await } else { Ok(()) }
    }

    /// Deletes the gateway's deployment. Returns whether its pods have exited.
    pub async fn stop_gateway(&self) -> Result<bool, Error> {
        let names = &self.names;
        let deployments: Api<Deployment> = Api::namespaced(self.client.clone(), &names.namespace);
        let there = deployments.get_opt(&names.gateway()).await?;
        if there.is_some_and(|there| self.check_ours("Deployment", &there).is_ok()) {
            gone(deployments.delete(&names.gateway(), &DeleteParams::default()).await)?;
        }
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), &names.namespace);
        let selector = format!("app.kubernetes.io/name={APPLICATION},{INSTANCE}={}", names.cluster);
        Ok(pods.list(&ListParams::default().labels(&selector)).await?.items.is_empty())
    }
}

fn service(names: &Names) -> Value {
    let ports = json!([{"name": "http", "protocol": "TCP", "port": PORT}]);
    names.gateway_object(("v1", "Service"), json!({"selector": names.gateway_labels(), "ports": ports}))
}

fn deployment(names: &Names, spec: &Spec, gateway: &Gateway) -> Value {
    let addresses: Vec<String> = (0..spec.nodes.min(ADDRESSES_MAX)).map(|ordinal| names.address(ordinal)).collect();
    let mut args = vec![
        "http".to_string(),
        "--login".into(),
        format!("--listen=0.0.0.0:{PORT}"),
        format!("--address={}", addresses.join(",")),
        format!("--tls={CERTIFICATES}"),
    ];
    args.extend(gateway.public_url.iter().map(|url| format!("--public-url={url}")));
    args.extend(gateway.allow_origins.iter().map(|origin| format!("--allow-origin={origin}")));
    let mut secrets = vec![("tls", CERTIFICATES, names.gateway())];
    if let Some(secret) = &gateway.tls_secret {
        args.extend([format!("--https-certificate={HTTPS}/tls.crt"), format!("--https-key={HTTPS}/tls.key")]);
        secrets.push(("https", HTTPS, secret.clone()));
    }
    let mounts: Value = secrets.iter().map(|(name, path, _)| json!({"name": name, "mountPath": path})).collect();
    let volumes: Value = secrets
        .iter()
        .map(|(name, _, secret)| json!({"name": name, "secret": {"secretName": secret, "defaultMode": 0o440}}))
        .collect();
    let scheme = if gateway.tls_secret.is_some() { "HTTPS" } else { "HTTP" };
    let container = json!({
        "name": "ringhold",
        "image": spec.image,
        "args": args,
        "ports": [{"name": "http", "protocol": "TCP", "containerPort": PORT}],
        // A gateway whose cluster is down is not ready, but a restart would not help it.
        "livenessProbe": {"tcpSocket": {"port": "http"}, "periodSeconds": 10, "failureThreshold": 6},
        "readinessProbe": {"httpGet": {"path": "/ready", "port": "http", "scheme": scheme}, "periodSeconds": 2, "timeoutSeconds": 5},
        "volumeMounts": mounts,
        "securityContext": container_security(),
    });
    let mut template = json!({
        "metadata": {"labels": names.gateway_labels()},
        "spec": {
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": pod_security(),
            "containers": [container],
            "volumes": volumes,
        },
    });
    merge(&mut template, &json!(gateway.pod_template));
    let selector = json!({"matchLabels": names.gateway_labels()});
    let spec = json!({"replicas": gateway.replicas, "selector": selector, "template": template});
    names.gateway_object(("apps/v1", "Deployment"), spec)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::tests::cluster;

    #[test]
    fn the_gateway_requires_tokens_and_is_no_node() {
        let cluster =
            cluster(json!({"nodes": 1, "gateway": {"tlsSecret": "web", "allowOrigins": ["https://a.example"]}}));
        let names = Names::of(&cluster);
        let deployment = deployment(&names, &cluster.spec, cluster.spec.gateway.as_ref().unwrap());
        let (pod, labels) =
            (&deployment["spec"]["template"]["spec"], &deployment["spec"]["template"]["metadata"]["labels"]);
        let args = json!([
            "http",
            "--login",
            "--listen=0.0.0.0:7481",
            "--address=demo-0.demo.apps.svc:7420",
            "--tls=/etc/ringhold/tls",
            "--allow-origin=https://a.example",
            "--https-certificate=/etc/ringhold/https/tls.crt",
            "--https-key=/etc/ringhold/https/tls.key",
        ]);
        assert_eq!(pod["containers"][0]["args"], args);
        assert_eq!(pod["containers"][0]["readinessProbe"]["httpGet"]["scheme"], "HTTPS");
        assert_eq!(
            [0_usize, 1].map(|at| pod["volumes"][at]["secret"]["secretName"].as_str()),
            [Some("demo-http"), Some("web")]
        );
        assert!(*labels == service(&names)["spec"]["selector"] && *labels != names.labels());
    }
}
