//! Builds the Kubernetes objects that make up a cluster.

use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt};
use serde_json::{Map, Value, json};

use crate::merge::merge;
use crate::resource::{Gpus, RingholdCluster};

/// The ports of a node: for clients and other nodes (UDP), and for health and metrics (TCP).
pub const PORT: u16 = 7420;
pub const HEALTH_PORT: u16 = 7480;

/// The label with the cluster's name.
pub const INSTANCE: &str = "app.kubernetes.io/instance";
/// A pod annotation: the hash of the configuration that takes effect only on a restart.
pub const CONFIG_HASH: &str = "ringhold.dev/config";
/// A config map annotation: the first node must found the cluster.
pub const FOUNDING: &str = "ringhold.dev/founding";
/// Marks a disk with the id of the cluster that it belongs to.
pub const FOUNDED: &str = "ringhold.dev/cluster";
/// A stateful set annotation: the storage settings that its disks were created with.
pub const STORAGE: &str = "ringhold.dev/storage";
/// A secret annotation: when to renew its certificates.
pub const RENEW: &str = "ringhold.dev/renew";

const DATA: &str = "/var/lib/ringhold";
const CONFIG: &str = "/etc/ringhold/config";
pub const CERTIFICATES: &str = "/etc/ringhold/tls";
/// A node's termination grace period, in seconds. The node drains for two thirds of it.
const STOP_S: u32 = 60;
/// The user and group that nodes run as.
const USER: u32 = 1_000;

/// The names and common metadata of a cluster's objects.
#[derive(Clone, Debug)]
pub struct Names {
    pub cluster: String,
    pub namespace: String,
    owner: Value,
}

impl Names {
    /// # Panics
    /// If the resource was not read from an API server.
    pub fn of(cluster: &RingholdCluster) -> Names {
        let owner = cluster.controller_owner_ref(&()).expect("a resource that exists has a name and an id");
        Names {
            cluster: cluster.name_any(),
            namespace: cluster.namespace().unwrap_or_default(),
            owner: serde_json::to_value(owner).expect("it is text"),
        }
    }

    pub fn pod(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.cluster)
    }

    pub fn disk(&self, ordinal: u32) -> String {
        format!("data-{}", self.pod(ordinal))
    }

    /// Returns the number at the end of a pod's or a disk's name.
    pub fn ordinal(&self, name: &str) -> Option<u32> {
        let name = name.strip_prefix("data-").unwrap_or(name);
        name.strip_prefix(&self.cluster)?.strip_prefix('-')?.parse().ok()
    }

    /// Returns the address of a node, which stays the same when its pod moves.
    pub fn address(&self, ordinal: u32) -> String {
        let Names { cluster, namespace, .. } = self;
        format!("{}.{cluster}.{namespace}.svc:{PORT}", self.pod(ordinal))
    }

    pub fn labels(&self) -> Value {
        json!({"app.kubernetes.io/name": "ringhold", INSTANCE: self.cluster})
    }

    pub fn selector(&self) -> String {
        format!("app.kubernetes.io/name=ringhold,{INSTANCE}={}", self.cluster)
    }

    /// Returns an object that the cluster's resource owns, so that both are deleted together.
    pub fn object(&self, (version, kind): (&str, &str), name: &str, annotations: Value, more: Value) -> Value {
        let mut object = json!({
            "apiVersion": version,
            "kind": kind,
            "metadata": {
                "name": name,
                "namespace": self.namespace,
                "labels": self.labels(),
                "annotations": annotations,
                "ownerReferences": [self.owner],
            },
        });
        merge(&mut object, &more);
        object
    }

    /// Returns a secret. `renew` is when its certificates are due for renewal.
    pub fn secret(&self, name: &str, files: Value, renew: Option<Timestamp>) -> Value {
        let annotations = renew.map_or(json!({}), |at| json!({RENEW: at.to_string()}));
        self.object(("v1", "Secret"), name, annotations, json!({"type": "Opaque", "data": files}))
    }
}

/// Returns the part of the configuration that all nodes share.
pub fn common_config(names: &Names, cluster: &RingholdCluster) -> Value {
    let mut config = json!({
        "node": {"listen": format!("0.0.0.0:{PORT}")},
        "health": {"listen": format!("0.0.0.0:{HEALTH_PORT}")},
    });
    merge(&mut config, &json!(cluster.spec.config));
    let decided = json!({
        "node": {"cluster": names.cluster, "data_dir": DATA},
        "tls": {
            "ca_file": format!("{CERTIFICATES}/ca.pem"),
            "certificate_file": format!("{CERTIFICATES}/node.pem"),
            "key_file": format!("{CERTIFICATES}/node.key"),
        },
    });
    merge(&mut config, &decided);
    config
}

/// Returns a node's configuration file. A node that is already a member ignores the `join` list.
fn config_file(
    names: &Names,
    common: &Value,
    ordinal: u32,
    nodes: u32,
    founds: bool,
) -> Result<String, toml::ser::Error> {
    let others: Vec<String> = (0..nodes).filter(|other| *other != ordinal).map(|other| names.address(other)).collect();
    let join = if founds && ordinal == 0 { vec![] } else { others };
    let mut config = common.clone();
    merge(&mut config, &json!({"node": {"advertise": names.address(ordinal), "join": join}}));
    toml::to_string(&config)
}

/// Returns the configuration files of all nodes.
pub fn config_map(names: &Names, common: &Value, nodes: u32, founds: bool) -> Result<Value, toml::ser::Error> {
    let mut files = Map::new();
    for ordinal in 0..nodes {
        let text = config_file(names, common, ordinal, nodes, founds)?;
        files.insert(format!("{}.toml", names.pod(ordinal)), text.into());
    }
    let annotations = if founds { json!({FOUNDING: "true"}) } else { json!({}) };
    Ok(names.object(("v1", "ConfigMap"), &names.cluster, annotations, json!({"data": files})))
}

/// Returns the headless service through which nodes and clients find the pods. It includes pods that are not ready,
/// because nodes must find each other before they become ready, and a client simply tries the next address.
pub fn service(names: &Names) -> Value {
    let port = |name: &str, protocol: &str, port: u16| json!({"name": name, "protocol": protocol, "port": port});
    let spec = json!({
        "clusterIP": "None",
        "publishNotReadyAddresses": true,
        "selector": names.labels(),
        "ports": [port("ringhold", "UDP", PORT), port("health", "TCP", HEALTH_PORT)],
    });
    names.object(("v1", "Service"), &names.cluster, json!({}), json!({"spec": spec}))
}

/// Returns a disruption budget that allows one eviction at a time, even if the cluster has only one node.
pub fn disruption_budget(names: &Names, version: &str) -> Value {
    let spec = json!({"maxUnavailable": 1, "selector": {"matchLabels": names.labels()}});
    names.object((version, "PodDisruptionBudget"), &names.cluster, json!({}), json!({"spec": spec}))
}

/// Returns the `ServiceMonitor` that makes Prometheus scrape the nodes. The job is named after the cluster, and alerts
/// select nodes by the target label.
pub fn service_monitor(names: &Names) -> Value {
    let spec = json!({
        "selector": {"matchLabels": names.labels()},
        "targetLabels": ["app.kubernetes.io/name"],
        "endpoints": [{"port": "health", "path": "/metrics"}],
    });
    names.object(("monitoring.coreos.com/v1", "ServiceMonitor"), &names.cluster, json!({}), json!({"spec": spec}))
}

pub fn stateful_set(names: &Names, cluster: &RingholdCluster, replicas: u32, config_hash: &str) -> Value {
    let spec = &cluster.spec;
    let storage = json!({"requests": {"storage": spec.storage.size}});
    let mut claim = json!({"accessModes": ["ReadWriteOnce"], "resources": storage});
    if let Some(class) = &spec.storage.class {
        claim["storageClassName"] = json!(class);
    }
    // The operator restarts the pods itself, one at a time. They start in parallel, because none is ready without a
    // quorum.
    let spec = json!({
        "serviceName": names.cluster,
        "replicas": replicas,
        "podManagementPolicy": "Parallel",
        "updateStrategy": {"type": "OnDelete"},
        "selector": {"matchLabels": names.labels()},
        "template": template(names, cluster, config_hash),
        "volumeClaimTemplates": [{
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data", "labels": names.labels()},
            "spec": claim,
        }],
    });
    names.object(("apps/v1", "StatefulSet"), &names.cluster, json!({}), json!({"spec": spec}))
}

pub fn container_security() -> Value {
    json!({"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]}})
}

pub fn pod_security() -> Value {
    json!({
        "runAsNonRoot": true,
        "runAsUser": USER,
        "runAsGroup": USER,
        "fsGroup": USER,
        "seccompProfile": {"type": "RuntimeDefault"},
    })
}

fn template(names: &Names, cluster: &RingholdCluster, config_hash: &str) -> Value {
    let probe = |path: &str, period_s: u32, failures: u32| {
        json!({
            "httpGet": {"path": path, "port": "health"},
            "periodSeconds": period_s,
            "timeoutSeconds": 5,
            "failureThreshold": failures,
        })
    };
    let mount = |name: &str, path: &str| json!({"name": name, "mountPath": path});
    let container = json!({
        "name": "ringhold",
        "image": cluster.spec.image,
        "args": ["node", "start", "--config", format!("{CONFIG}/$(POD_NAME).toml")],
        "env": [
            {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
            {"name": "RINGHOLD_STOP_TIMEOUT", "value": format!("{STOP_S}s")},
        ],
        "ports": [
            {"name": "ringhold", "protocol": "UDP", "containerPort": PORT},
            {"name": "health", "protocol": "TCP", "containerPort": HEALTH_PORT},
        ],
        "livenessProbe": probe("/live", 10, 6),
        "readinessProbe": probe("/ready", 2, 2),
        "volumeMounts": [mount("data", DATA), mount("config", CONFIG), mount("tls", CERTIFICATES), mount("tmp", "/tmp")],
        "securityContext": container_security(),
    });
    let mut template = json!({
        "metadata": {"labels": names.labels(), "annotations": {CONFIG_HASH: config_hash}},
        "spec": {
            "terminationGracePeriodSeconds": STOP_S,
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": pod_security(),
            "affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{
                "weight": 100,
                "podAffinityTerm": {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": names.labels()}},
            }]}},
            "containers": [container],
            "volumes": [
                {"name": "config", "configMap": {"name": names.cluster}},
                {"name": "tls", "secret": {"secretName": format!("{}-nodes", names.cluster), "defaultMode": 0o440}},
                {"name": "tmp", "emptyDir": {}},
            ],
        },
    });
    merge(&mut template, &json!(cluster.spec.pod_template));
    if let Some(gpus) = &cluster.spec.gpus {
        let limits = json!({"nvidia.com/gpu": gpus.per_node.to_string()});
        merge(&mut template, &json!({"spec": {"containers": [{"name": "ringhold", "resources": {"limits": limits}}]}}));
        let affinity =
            &mut template["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        let users = affinity["nodeSelectorTerms"].as_array().cloned().unwrap_or_else(|| vec![json!({})]);
        affinity["nodeSelectorTerms"] = with_gpus(gpus, &users);
    }
    template
}

/// Returns the affinity terms that select machines with suitable GPUs, combined with the user's terms, one of which
/// must also match. Shared GPUs are excluded, because a persistent kernel cannot use them.
fn with_gpus(gpus: &Gpus, users: &[Value]) -> Value {
    let is = |label: &str, operator: &str, values: &[&str]| json!({"key": format!("nvidia.com/{label}"), "operator": operator, "values": values});
    let (major, minor) = gpus.min_capability.split_once('.').unwrap_or((&gpus.min_capability, "0"));
    let mut always = vec![is("gpu.sharing-strategy", "NotIn", &["time-slicing", "mps"])];
    if let Some(least) = gpus.min_memory_mib {
        always.push(is("gpu.memory", "Gt", &[&least.saturating_sub(1).to_string()]));
    }
    // "At least 8.6" means a greater major version, or the same major version with at least that minor version.
    let mut terms = vec![vec![is("gpu.compute.major", "Gt", &[major])]];
    let mut same = vec![is("gpu.compute.major", "In", &[major])];
    if let Some(below) = minor.parse::<u32>().ok().and_then(|minor| minor.checked_sub(1)) {
        same.push(is("gpu.compute.minor", "Gt", &[&below.to_string()]));
    }
    terms.push(same);
    let mut all = Vec::new();
    for user in users {
        for term in &terms {
            let own = user["matchExpressions"].as_array().cloned().unwrap_or_default();
            let mut joined = user.clone();
            joined["matchExpressions"] = json!([&own[..], term, &always].concat());
            all.push(joined);
        }
    }
    json!(all)
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn cluster(spec: Value) -> RingholdCluster {
        let mut all = json!({"image": "ringhold"});
        merge(&mut all, &spec);
        let metadata = json!({"name": "demo", "namespace": "apps", "uid": "1"});
        let (version, kind) = ("ringhold.dev/v1alpha1", "RingholdCluster");
        serde_json::from_value(json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": all})).unwrap()
    }

    #[test]
    fn the_first_node_founds_a_cluster_once_and_joins_it_ever_after() {
        let cluster =
            cluster(json!({"config": {"queues": {"slot_bytes": 256}, "node": {"lease": "1s", "cluster": "no"}}}));
        let names = Names::of(&cluster);
        let common = common_config(&names, &cluster);
        let joins = |ordinal, founds| {
            let config: toml::Table = config_file(&names, &common, ordinal, 3, founds).unwrap().parse().unwrap();
            assert_eq!(config["queues"]["slot_bytes"].as_integer(), Some(256));
            assert_eq!(
                (config["node"]["lease"].as_str(), config["node"]["cluster"].as_str()),
                (Some("1s"), Some("demo"))
            );
            config["node"]["join"].as_array().unwrap().len()
        };
        assert_eq!([joins(0, true), joins(1, true), joins(0, false), joins(2, false)], [0, 2, 2, 2]);
        assert_eq!(names.address(1), "demo-1.demo.apps.svc:7420");
        assert_eq!(
            [names.ordinal("data-demo-2"), names.ordinal("demo-x"), names.ordinal("demo2-1")],
            [Some(2), None, None]
        );
    }

    #[test]
    fn users_add_to_the_pods_what_they_need() {
        let more = json!({"podTemplate": {
            "metadata": {"labels": {"team": "a"}},
            "spec": {"containers": [{"name": "ringhold", "resources": {"requests": {"cpu": "4"}}}, {"name": "shell"}]},
        }});
        let cluster = cluster(more);
        let template = template(&Names::of(&cluster), &cluster, "x");
        assert_eq!(template["metadata"]["labels"]["team"], "a");
        assert_eq!(template["metadata"]["labels"]["app.kubernetes.io/instance"], "demo");
        let containers = template["spec"]["containers"].as_array().unwrap();
        assert_eq!((containers.len(), &containers[0]["image"]), (2, &json!("ringhold")));
        assert_eq!(containers[0]["resources"]["requests"]["cpu"], "4");
    }

    #[test]
    fn at_least_a_capability_is_one_of_two_terms() {
        let zone = json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": "zone", "operator": "Exists"}]}]});
        let affinity = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": zone}});
        let gpus = json!({"minCapability": "8.6", "minMemoryMib": 40_000});
        let cluster = cluster(json!({"gpus": gpus, "podTemplate": {"spec": {"affinity": affinity}}}));
        let template = template(&Names::of(&cluster), &cluster, "x");
        let affinity = &template["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        let terms = affinity["nodeSelectorTerms"].as_array().unwrap();
        assert_eq!(terms.len(), 2);
        let text = terms[1].to_string();
        for part in [
            r#""Gt","values":["5"]"#,
            r#""In","values":["8"]"#,
            r#""Gt","values":["39999"]"#,
            "time-slicing",
            r#""zone""#,
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert_eq!(template["spec"]["containers"][0]["resources"]["limits"]["nvidia.com/gpu"], "1");
    }
}
