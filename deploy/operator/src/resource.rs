//! The custom resource `RingholdCluster`: the user's spec, and the status that the operator reports.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A cluster of Ringhold nodes, each a pod with a dedicated disk.
// The two columns of the same type are intentional.
#[allow(clippy::duplicated_attributes)]
#[derive(CustomResource, Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[kube(
    group = "ringhold.dev",
    version = "v1alpha1",
    kind = "RingholdCluster",
    namespaced,
    status = "Status",
    shortname = "rhc",
    scale(
        spec_replicas_path = ".spec.nodes",
        status_replicas_path = ".status.nodes",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Nodes", type_ = "integer", json_path = ".spec.nodes"),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.ready"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.summary"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Spec {
    /// The number of nodes. With three or more, the cluster survives the loss of one.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = 100))]
    pub nodes: u32,

    /// The container image of the nodes.
    pub image: String,

    /// The source file with the actor types. The operator deploys it whenever its content changes.
    pub program: Option<Program>,

    /// The GPUs that each node needs. Without this, nodes run their actors on CPUs.
    pub gpus: Option<Gpus>,

    /// The disk of each node. It cannot be changed later.
    #[serde(default)]
    pub storage: Storage,

    /// Sections of the nodes' configuration, as in ringhold.toml: queues, checkpoints, telemetry, supervision, actors, limits, log and
    /// others. The operator sets the addresses, the certificates and the data directory.
    #[serde(default)]
    #[schemars(schema_with = "any_object")]
    pub config: BTreeMap<String, Value>,

    /// The tenants that share the cluster. A tenant that is no longer listed keeps its actors and its quotas.
    #[serde(default)]
    pub tenants: Vec<Tenant>,

    /// The HTTP gateway, which the service NAME-http serves on port 7481. It needs `tlsSecret` or `publicUrl`.
    pub gateway: Option<Gateway>,

    /// Metadata and spec for the pods, merged into the operator's template: labels, annotations, resources, tolerations, sidecars and so
    /// on. Containers, volumes and variables with the same name are merged. The node's container is named `ringhold`.
    #[serde(default)]
    #[schemars(schema_with = "any_object")]
    pub pod_template: BTreeMap<String, Value>,
}

fn three() -> u32 {
    3
}

fn any_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// The source file of a cluster.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Program {
    /// A ConfigMap with one key that ends in `.rs`. Its optional keys `drop` and `rename` list the values of those options of
    /// `ringhold deploy`.
    #[schemars(length(max = 253), regex(pattern = "^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub config_map: String,
}

/// GPUs for each node. Nodes of Kubernetes are chosen by the labels of NVIDIA's GPU feature discovery.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Gpus {
    /// The number of GPUs per node.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 16))]
    pub per_node: u32,

    /// The minimum compute capability, such as "8.0".
    #[serde(default = "least_capability")]
    #[schemars(regex(pattern = r"^[0-9]{1,3}\.[0-9]$"))]
    pub min_capability: String,

    /// The minimum memory of a GPU, in MiB.
    pub min_memory_mib: Option<u32>,
}

fn one() -> u32 {
    1
}

fn least_capability() -> String {
    "7.0".into()
}

/// The HTTP gateway.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Gateway {
    /// The number of pods.
    #[serde(default = "two")]
    #[schemars(range(min = 1, max = 100))]
    pub replicas: u32,

    /// A secret with `tls.crt` and `tls.key`, with which the gateway serves HTTPS.
    pub tls_secret: Option<String>,

    /// The URL under which an ingress serves the gateway, optionally with a path.
    #[schemars(regex(pattern = "^https?://"))]
    pub public_url: Option<String>,

    /// The origins whose web pages may use the gateway.
    #[serde(default)]
    pub allow_origins: Vec<String>,

    /// Metadata and spec for the gateway's pods, merged like those for the nodes.
    #[serde(default)]
    #[schemars(schema_with = "any_object")]
    pub pod_template: BTreeMap<String, Value>,
}

fn two() -> u32 {
    2
}

/// The disk of each node.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Storage {
    /// The size of the disk, such as "10Gi".
    #[serde(default = "ten_gib")]
    pub size: String,

    /// The storage class. If unset, the default class is used.
    pub class: Option<String>,
}

fn ten_gib() -> String {
    "10Gi".into()
}

impl Default for Storage {
    fn default() -> Storage {
        Storage { size: ten_gib(), class: None }
    }
}

/// A tenant and its quotas. A quota that is not set is unlimited.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Tenant {
    /// The tenant's name: lower-case letters, digits and dashes.
    #[schemars(length(max = 40), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// The maximum number of the tenant's actors.
    #[schemars(range(min = 0))]
    pub actors: Option<i64>,
    /// The maximum memory of the tenant's actors.
    #[schemars(range(min = 0))]
    pub memory_bytes: Option<i64>,
    /// The maximum number of messages per second from the tenant's clients.
    #[schemars(range(min = 0))]
    pub messages_per_second: Option<i64>,
}

/// The state of the cluster, as the operator observed it.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The cluster's id, once the cluster has been created.
    pub id: Option<String>,
    /// The number of pods, and how many of them are ready.
    #[serde(default)]
    pub nodes: u32,
    #[serde(default)]
    pub ready: u32,
    /// The label selector of the pods.
    pub selector: Option<String>,
    /// The operator's current step, or the condition that it is waiting for.
    pub summary: Option<String>,
    /// A hash of the program's ConfigMap as it was last deployed, or `awaited` or `unknown`.
    pub program: Option<String>,
    /// The pods whose nodes are drained, to be restarted or removed.
    #[serde(default)]
    pub drained: Vec<String>,
    #[serde(default)]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
}

fn conditions(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
        "items": {
            "type": "object",
            "required": ["type", "status", "lastTransitionTime", "reason", "message"],
            "properties": {
                "type": {"type": "string"},
                "status": {"type": "string"},
                "observedGeneration": {"type": "integer", "format": "int64"},
                "lastTransitionTime": {"type": "string", "format": "date-time"},
                "reason": {"type": "string"},
                "message": {"type": "string"}
            }
        }
    })
}
