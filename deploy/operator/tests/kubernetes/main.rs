//! Tests the operator against a real API server. Pods are local processes, each in its own network namespace.
//!
//! The test needs root, `etcd`, `openssl`, `ip` and `unshare`, and these variables:
//!
//! | variable | value |
//! |---|---|
//! | `RINGHOLD_KUBERNETES` | a folder with `kube-apiserver`, `kube-controller-manager` and `kube-scheduler`, of any release from 1.21 on |
//! | `RINGHOLD` | the `ringhold` program |

mod control_plane;
mod kubelet;

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod, Secret};
use kube::api::{ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use tokio::task::{JoinHandle, LocalSet, spawn_blocking, spawn_local};

use kubelet::{Kubelet, get, run};

const LIMIT: Duration = Duration::from_secs(90);
const INSIDE: &str = "RINGHOLD_OPERATOR_TEST_INSIDE";

fn main() -> ExitCode {
    if let Some(why) = missing() {
        println!("skipped: the operator on Kubernetes: {why}");
        return ExitCode::SUCCESS;
    }
    if env::var_os(INSIDE).is_none() {
        // Run in new namespaces, so that all processes, networks and mounts disappear however the test exits.
        let spaces = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
        let mut inside = Command::new("unshare");
        inside.args(spaces).arg(env::current_exe().unwrap()).env(INSIDE, "1");
        return if inside.status().unwrap().success() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    run("ip link set lo up");
    // `ip` stores the names of network namespaces there.
    run("mount -t tmpfs tmpfs /run");
    let programs = PathBuf::from(env::var_os("RINGHOLD_KUBERNETES").unwrap());
    let ringhold = PathBuf::from(env::var_os("RINGHOLD").unwrap()).canonicalize().unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(clusters_are_run(&programs, &ringhold));
    ExitCode::SUCCESS
}

fn missing() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("only root can make networks for the pods".into());
    }
    if let Some(name) = ["RINGHOLD_KUBERNETES", "RINGHOLD"].into_iter().find(|name| env::var_os(name).is_none()) {
        return Some(format!("{name} is not set: see deploy/operator/tests/kubernetes/main.rs"));
    }
    let is_there = |program: &&str| {
        env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|path| path.join(program).exists())
    };
    let missing = ["etcd", "openssl", "ip", "unshare"].into_iter().find(|program| !is_there(program));
    missing.map(|program| format!("there is no `{program}`"))
}

/// The test's environment.
#[derive(Clone)]
struct World {
    client: Client,
    clusters: Api<DynamicObject>,
    pods: Api<Pod>,
    ringhold: PathBuf,
    folder: PathBuf,
}

async fn clusters_are_run(programs: &Path, ringhold: &Path) {
    let folder = tempfile::tempdir().unwrap();
    let (kubeconfig, client) = control_plane::start(programs, folder.path()).await;
    let operator = env!("CARGO_BIN_EXE_ringhold-operator");
    let manifests = Path::new(env!("CARGO_MANIFEST_DIR")).join("manifests");
    let read = |file: &str| std::fs::read_to_string(manifests.join(file)).unwrap();
    let definition = read("definition.json");
    let printed = Command::new(operator).arg("crd").output().unwrap().stdout;
    assert!(printed == definition.as_bytes(), "write it again: ringhold-operator crd > manifests/definition.json");
    apply(&client, &serde_json::from_str(&definition).unwrap()).await;
    for object in serde_saphyr::from_multiple::<Value>(&read("operator.yaml")).unwrap() {
        apply(&client, &object).await;
    }

    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("ringhold.dev", "v1alpha1", "RingholdCluster"));
    let world = World {
        clusters: Api::default_namespaced_with(client.clone(), &resource),
        pods: Api::default_namespaced(client.clone()),
        client: client.clone(),
        ringhold: ringhold.into(),
        folder: folder.path().into(),
    };
    let kubelet = tokio::spawn(Kubelet::new(client.clone(), folder.path(), ringhold).serve());
    let start = |log: &str| {
        let log = std::fs::File::create(folder.path().join(log)).unwrap();
        let mut process = Command::new(operator);
        process.arg("--ringhold").arg(ringhold).env("KUBECONFIG", &kubeconfig).stderr(log).spawn().unwrap()
    };
    let (mut process, second) = (start("operator.log"), start("second.log"));
    let tried = world.clone().tries_all(second);
    let result = LocalSet::new().run_until(async { spawn_local(tried).await }).await;
    let _ = process.kill().and_then(|()| process.wait());
    // The kubelet writes into the temporary directory, which is removed next.
    kubelet.abort();
    let _ = kubelet.await;
    if result.is_err() {
        world.show_logs();
        std::process::exit(1);
    }
}

async fn apply(client: &Client, object: &Value) {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let version: kube::core::GroupVersion = text(&object["apiVersion"]).parse().unwrap();
    let resource =
        ApiResource::from_gvk(&GroupVersionKind::gvk(&version.group, &version.version, &text(&object["kind"])));
    let api: Api<DynamicObject> = match object["metadata"]["namespace"].as_str() {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    };
    api.patch(&text(&object["metadata"]["name"]), &PatchParams::apply("test").force(), &Patch::Apply(object))
        .await
        .unwrap();
}

impl World {
    /// `second` is an operator instance that was evicted but has not exited yet.
    async fn tries_all(self, mut second: Child) {
        let step = |what: &str| println!("{what} …");
        self.until("the resource is served", async |world| world.clusters.list(&ListParams::default()).await.is_ok())
            .await;
        let manifests = Path::new(env!("CARGO_MANIFEST_DIR")).join("manifests");
        let example: Value =
            serde_saphyr::from_str(&std::fs::read_to_string(manifests.join("cluster.yaml")).unwrap()).unwrap();
        self.clusters.patch("demo", &PatchParams::apply("test").dry_run(), &Patch::Apply(example)).await.unwrap();

        step("a configuration that is wrong is reported, with what to write");
        let config = json!({
            "node": {"lease": "3s"},
            "devices": [{"kind": "cpu", "workers": 1}],
            "queues": {"slot_bytes": 100},
        });
        let spec =
            json!({"image": "ringhold", "nodes": 3, "config": config, "tenants": [{"name": "shop", "actors": 100}]});
        let cluster = json!({"apiVersion": "ringhold.dev/v1alpha1", "kind": "RingholdCluster", "metadata": {"name": "demo"}, "spec": spec});
        self.clusters.patch("demo", &PatchParams::apply("test"), &Patch::Apply(&cluster)).await.unwrap();
        self.until("the error", async |world| {
            world.status().await["summary"].to_string().contains("write 128 (or 64)")
        })
        .await;
        assert_eq!(self.condition("Degraded").await["reason"], "InvalidConfiguration");
        assert!(self.names().await.is_empty());

        step("three nodes form a cluster");
        self.change(json!({"config": {"queues": {"slot_bytes": 128}}})).await;
        self.until_settled(3).await;
        let id = self.status().await["id"].clone();
        assert!(id.is_string());
        let tenants = self.ask("nodes", &["cluster", "tenant"]).await;
        assert_eq!(
            (&tenants["tenants"][0]["name"], &tenants["tenants"][0]["quota"]["actors"]),
            (&json!("shop"), &json!(100))
        );

        step("two operators at once have made one authority");
        second.kill().and_then(|()| second.wait()).unwrap();
        let secrets: Api<Secret> = Api::default_namespaced(self.client.clone());
        let mut authorities = Vec::new();
        for name in ["demo-authority", "demo-nodes", "demo-client", "demo-client-shop"] {
            authorities.push(secrets.get(name).await.unwrap().data.unwrap().remove("ca.pem").unwrap());
        }
        authorities.dedup();
        assert_eq!(authorities.len(), 1);

        step("nothing is written while nothing changes");
        let before = self.versions().await;
        self.clusters
            .patch(
                "demo",
                &PatchParams::default(),
                &Patch::Merge(json!({"metadata": {"annotations": {"look": "again"}}})),
            )
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(self.versions().await, before);

        let (stop, deposits) = self.deposits();

        step("a changed configuration restarts one node after the other, the leader last");
        let leader = self.leader().await;
        let watched = tokio::spawn(self.clone().restarts(3));
        self.change(json!({"config": {"log": {"level": "debug"}}})).await;
        let restarted = watched.await.unwrap();
        assert_eq!((restarted.len(), restarted.last()), (3, Some(&leader)), "{restarted:?}");
        self.until_settled(3).await;

        step("it grows and shrinks");
        self.scale(4).await;
        self.until_settled(4).await;
        self.scale(2).await;
        self.until_settled(2).await;
        self.scale(3).await;
        self.until_settled(3).await;
        let disks: Api<PersistentVolumeClaim> = Api::default_namespaced(self.client.clone());
        self.until("the disk of the fourth is gone", async |_| {
            disks.list(&ListParams::default()).await.unwrap().items.len() == 3
        })
        .await;

        step("a node whose disk is gone is replaced");
        let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
        let lost = disks.get("data-demo-1").await.unwrap();
        let volume = lost.spec.as_ref().unwrap().volume_name.clone().unwrap();
        volumes.delete(&volume, &DeleteParams::default()).await.unwrap();
        let unprotected = Patch::Merge(json!({"metadata": {"finalizers": null}}));
        volumes.patch(&volume, &PatchParams::default(), &unprotected).await.unwrap();
        self.until("another disk", async |_| {
            disks.get_opt("data-demo-1").await.unwrap().is_some_and(|disk| disk.uid() != lost.uid())
        })
        .await;
        self.until_settled(3).await;

        step("certificates are renewed while the nodes run");
        let old = secrets.get("demo-nodes").await.unwrap().data;
        let pods = self.names().await;
        let due = json!({"metadata": {"annotations": {"ringhold.dev/renew": "2020-01-01T00:00:00Z"}}});
        secrets.patch("demo-nodes", &PatchParams::default(), &Patch::Merge(due)).await.unwrap();
        self.clusters
            .patch(
                "demo",
                &PatchParams::default(),
                &Patch::Merge(json!({"metadata": {"annotations": {"look": "now"}}})),
            )
            .await
            .unwrap();
        self.until("new certificates", async |_| secrets.get("demo-nodes").await.unwrap().data != old).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        self.until_settled(3).await;
        assert_eq!(self.names().await, pods);

        stop.store(true, Relaxed);
        let (confirmed, attempted) = deposits.await.unwrap();
        let state = self.ask("client", &["actor", "ask", "account", "alice", "Read"]).await;
        let balance = state["Balance"]["cents"].as_u64().unwrap();
        println!("{confirmed} deposits were confirmed meanwhile, of {attempted}; the account has {balance}");
        assert!(confirmed > 20 && (confirmed..=attempted).contains(&balance));
        assert_eq!(self.status().await["id"], id);

        step("a gateway serves the holders of tokens, and is removed again");
        self.gateway(balance).await;

        step("it is deleted, but for its disks");
        self.clusters.delete("demo", &DeleteParams::default()).await.unwrap();
        self.until("no pod is left", async |world| world.names().await.is_empty()).await;
        assert_eq!(disks.list(&ListParams::default()).await.unwrap().items.len(), 3);

        step("another one of its name goes on with them");
        self.clusters.patch("demo", &PatchParams::apply("test"), &Patch::Apply(&cluster)).await.unwrap();
        self.change(json!({"config": {"queues": {"slot_bytes": 128}}})).await;
        self.until_settled(3).await;
        let state = self.ask("client", &["actor", "ask", "account", "alice", "Read"]).await;
        assert_eq!((state["Balance"]["cents"].as_u64(), &self.status().await["id"]), (Some(balance), &id));

        step("a program is deployed whenever its ConfigMap changes");
        self.program(cluster).await;
    }

    async fn program(&self, mut cluster: Value) {
        let maps: Api<ConfigMap> = Api::default_namespaced(self.client.clone());
        let set = async |name: &str, field: &str, rename: &str| {
            let text = format!(
                "#[ringhold::actor]
                pub mod {name} {{
                    pub struct State {{ pub {field}: u32 }}
                    pub enum Message {{ Visit }}
                    pub enum Reply {{ Is {{ count: u32 }} }}
                    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {{
                        state.{field} += 1;
                        ctx.reply(Reply::Is {{ count: state.{field} }});
                    }}
                }}"
            );
            let data = json!({"bank.rs": text, "rename": rename});
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "bank"}, "data": data});
            maps.patch("bank", &PatchParams::apply("test"), &Patch::Apply(map)).await.unwrap();
        };
        let until_refused = async |why: &str| {
            self.until(why, async |world| world.status().await["summary"].to_string().contains(why)).await;
            assert_eq!(self.condition("Degraded").await["reason"], "DeployFailed");
        };
        let visit_in = async |revision: u32| {
            self.until("the revision", async |world| {
                world.try_asking("nodes", &["program"]).await.1["current"] == revision
                    && world.condition("Degraded").await["status"] == "False"
            })
            .await;
            self.ask("client", &["actor", "ask", "account", "1", "Visit"]).await["Is"]["count"].clone()
        };
        self.change(json!({"program": {"configMap": "bank"}})).await;
        until_refused("does not exist").await;
        self.ask("nodes", &["actor", "delete", "account", "--all", "--yes"]).await;
        let pods = self.names().await;
        set("account", "visits", "").await;
        assert_eq!(visit_in(1).await, 1);
        set("account", "count", "").await;
        until_refused("--rename account.visits=count").await;
        set("account", "count", "account.visits=count").await;
        assert_eq!((visit_in(2).await, self.names().await), (json!(2), pods));

        // A new cluster has nothing to rename, and its configuration may name the program's types.
        self.clusters.delete("demo", &DeleteParams::default()).await.unwrap();
        self.until("no pod is left", async |world| world.names().await.is_empty()).await;
        let disks: Api<PersistentVolumeClaim> = Api::default_namespaced(self.client.clone());
        disks.delete_collection(&DeleteParams::default(), &ListParams::default()).await.unwrap();
        self.until("no disk is left", async |_| disks.list(&ListParams::default()).await.unwrap().items.is_empty())
            .await;
        set("visitor", "count", "visitor.visits=count").await;
        let config = json!({"devices": [{"kind": "cpu", "workers": 1}], "actors": {"fast": ["visitor"]}});
        cluster["spec"] = json!({"image": "ringhold", "nodes": 1, "config": config, "program": {"configMap": "bank"}});
        self.clusters.patch("demo", &PatchParams::apply("test"), &Patch::Apply(&cluster)).await.unwrap();
        let has_grade = async |_: &World| json!(maps.get_opt("demo").await.unwrap()).to_string().contains("visitor");
        self.until("the nodes are configured", has_grade).await;
        self.until_settled(1).await;
        assert_eq!(self.ask("client", &["actor", "ask", "visitor", "1", "Visit"]).await["Is"]["count"], 1);
    }

    async fn gateway(&self, balance: u64) {
        self.change(json!({"gateway": {"replicas": 1}})).await;
        self.until("the error", async |world| world.status().await["summary"].to_string().contains("Set tlsSecret"))
            .await;
        self.change(json!({"gateway": {"publicUrl": "https://ringhold.example"}})).await;
        let ready_ip = async || {
            let gateways = ListParams::default().labels("app.kubernetes.io/name=ringhold-http");
            let status = self.pods.list(&gateways).await.unwrap().items.pop()?.status?;
            let is_ready = status.conditions?.iter().any(|one| one.type_ == "Ready" && one.status == "True");
            status.pod_ip.filter(|_| is_ready)
        };
        self.until("the gateway is ready", async |_| ready_ip().await.is_some()).await;
        let (ip, authority) = (ready_ip().await.unwrap(), self.folder.join("authority"));
        let create =
            ["http", "token", "create", "--name", "test", "--role", "use", "--authority", authority.to_str().unwrap()];
        let created = self.ask("authority", &create).await;
        let bearer = format!("authorization: Bearer {}\r\n", created["token"].as_str().unwrap());
        let refused = get(&ip, 7481, "/actors/account/alice", "").await.unwrap();
        assert!(refused.starts_with("HTTP/1.1 401"), "{refused}");
        let expected = format!("\"balance\":{balance}");
        self.until("the token reads the balance", async |_| {
            get(&ip, 7481, "/actors/account/alice", &bearer).await.unwrap().contains(&expected)
        })
        .await;
        self.change(json!({"gateway": null})).await;
        self.until("only the nodes are left", async |world| world.names().await.len() == 3).await;
    }

    /// Changes the resource's spec.
    async fn change(&self, spec: Value) {
        let patch = Patch::Merge(json!({"spec": spec}));
        self.clusters.patch("demo", &PatchParams::default(), &patch).await.unwrap();
    }

    async fn scale(&self, nodes: u32) {
        self.clusters
            .patch_scale("demo", &PatchParams::default(), &Patch::Merge(json!({"spec": {"replicas": nodes}})))
            .await
            .unwrap();
    }

    async fn status(&self) -> Value {
        self.clusters.get("demo").await.unwrap().data["status"].clone()
    }

    async fn condition(&self, name: &str) -> Value {
        let conditions = self.status().await["conditions"].clone();
        conditions.as_array().into_iter().flatten().find(|one| one["type"] == name).cloned().unwrap_or_default()
    }

    async fn until(&self, what: &str, holds: impl AsyncFn(&World) -> bool) {
        let began = Instant::now();
        while !holds(self).await {
            if began.elapsed() > LIMIT {
                panic!("{what}: {:#}", self.status().await);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    async fn until_settled(&self, nodes: usize) {
        let began = Instant::now();
        self.until("all nodes match the spec", async |world| {
            let cluster = world.clusters.get("demo").await.unwrap();
            let ready = world.condition("Progressing").await;
            let is_newest = ready["observedGeneration"].as_i64() == cluster.metadata.generation;
            is_newest && ready["reason"] == "Settled" && world.status().await["ready"] == nodes
        })
        .await;
        let status = self.ask("nodes", &["cluster", "status"]).await;
        assert_eq!(status["nodes"].as_array().unwrap().len(), nodes, "{status:#}");
        println!("    after {} s", began.elapsed().as_secs());
    }

    /// Returns the ids of the pods by their names.
    async fn names(&self) -> BTreeMap<String, String> {
        let pods = self.pods.list(&ListParams::default()).await.unwrap().items;
        pods.into_iter().map(|pod| (pod.name_any(), pod.uid().unwrap())).collect()
    }

    /// Waits until `count` pods have been replaced, and returns their names in order. Asserts that no two are down at
    /// once.
    async fn restarts(self, count: usize) -> Vec<String> {
        let (mut seen, mut restarted) = (self.names().await, Vec::new());
        while restarted.len() < count {
            let pods = self.pods.list(&ListParams::default()).await.unwrap().items;
            let stays = |pod: &&Pod| pod.metadata.deletion_timestamp.is_none();
            assert!(pods.iter().filter(stays).count() + 1 >= seen.len(), "only one is away at a time");
            for pod in pods.iter().filter(stays) {
                if seen.insert(pod.name_any(), pod.uid().unwrap()) != pod.uid() {
                    restarted.push(pod.name_any());
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        restarted
    }

    /// Returns the resource versions of all the cluster's objects except its pods.
    async fn versions(&self) -> BTreeMap<String, String> {
        let mut versions = BTreeMap::new();
        let kinds = [
            ("", "ConfigMap"),
            ("", "Secret"),
            ("", "Service"),
            ("apps", "StatefulSet"),
            ("policy", "PodDisruptionBudget"),
        ];
        for (group, kind) in kinds {
            let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
            let api: Api<DynamicObject> = Api::default_namespaced_with(self.client.clone(), &resource);
            let ours = ListParams::default().labels("app.kubernetes.io/instance=demo");
            for object in api.list(&ours).await.unwrap() {
                versions.insert(format!("{kind} {}", object.name_any()), object.resource_version().unwrap());
            }
        }
        versions.insert("status".into(), self.status().await.to_string());
        assert!(versions.len() > 7, "{versions:?}");
        versions
    }

    async fn leader(&self) -> String {
        let status = self.ask("nodes", &["cluster", "status"]).await;
        let leader =
            status["nodes"].as_array().unwrap().iter().find(|node| node["number"] == status["leader"]).unwrap();
        leader["address"].as_str().unwrap().split('.').next().unwrap().into()
    }

    /// Runs a command against the nodes, with the certificates from a secret.
    async fn ask(&self, secret: &str, args: &[&str]) -> Value {
        let (code, value) = self.try_asking(secret, args).await;
        assert_eq!(code, Some(0), "{args:?}: {value}");
        value
    }

    async fn try_asking(&self, secret: &str, args: &[&str]) -> (Option<i32>, Value) {
        let secrets: Api<Secret> = Api::default_namespaced(self.client.clone());
        let tls = self.folder.join(secret);
        std::fs::create_dir_all(&tls).unwrap();
        for (name, bytes) in secrets.get(&format!("demo-{secret}")).await.unwrap().data.unwrap() {
            std::fs::write(tls.join(name), bytes.0).unwrap();
        }
        let pods = self.pods.list(&ListParams::default()).await.unwrap().items;
        let ips: Vec<String> =
            pods.iter().filter_map(|pod| Some(format!("{}:7420", pod.status.as_ref()?.pod_ip.as_ref()?))).collect();
        let mut command = Command::new(&self.ringhold);
        command
            .args(args)
            .args(["--json", "--deadline", "20s", "--address", &ips.join(","), "--tls"])
            .arg(&tls)
            .stderr(Stdio::null());
        let output = spawn_blocking(move || command.output().unwrap()).await.unwrap();
        (output.status.code(), serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    /// Deposits into an account until told to stop. Returns the numbers of confirmed and of attempted deposits.
    fn deposits(&self) -> (Arc<AtomicBool>, JoinHandle<(u64, u64)>) {
        let (stop, world) = (Arc::new(AtomicBool::new(false)), self.clone());
        let stopped = stop.clone();
        let paying = tokio::spawn(async move {
            let (mut confirmed, mut attempted) = (0, 0);
            while !stopped.load(Relaxed) {
                attempted += 1;
                let paid = world
                    .try_asking("client", &["actor", "ask", "account", "alice", r#"{"Deposit":{"cents":1}}"#])
                    .await;
                if paid.0 == Some(0) {
                    confirmed += 1;
                    let balance = paid.1["Balance"]["cents"].as_u64().unwrap();
                    assert!((confirmed..=attempted).contains(&balance), "{balance}: {confirmed} of {attempted}");
                }
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
            (confirmed, attempted)
        });
        (stop, paying)
    }

    fn show_logs(&self) {
        let pods = std::fs::read_dir(self.folder.join("pods")).into_iter().flatten().flatten();
        for log in [self.folder.join("operator.log")].into_iter().chain(pods.map(|pod| pod.path().join("log"))) {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            eprintln!("--- {}\n{}", log.display(), lines[lines.len().saturating_sub(25)..].join("\n"));
        }
    }
}
