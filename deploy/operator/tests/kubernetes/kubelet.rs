//! Simulates the machines of a Kubernetes cluster. Disks are directories, and each pod is a process with its own
//! network namespace and root directory.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const MACHINES: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const HEARTBEAT: Duration = Duration::from_secs(5);
/// The delay before an exited container is restarted.
const BACKOFF: Duration = Duration::from_secs(1);

pub struct Kubelet {
    client: Client,
    folder: PathBuf,
    program: PathBuf,
    running: HashMap<String, Running>,
    started: u8,
    beat: Option<Instant>,
}

struct Running {
    name: String,
    ip: String,
    network: String,
    folder: PathBuf,
    process: Option<Child>,
    ended: Instant,
    restarts: u32,
    stopping: Option<Instant>,
    /// The last reported status.
    status: Value,
}

/// Runs a command that must succeed.
pub fn run(line: &str) {
    let mut words = line.split_whitespace();
    let status = Command::new(words.next().unwrap()).args(words).status().unwrap();
    assert!(status.success(), "{line}");
}

impl Kubelet {
    pub fn new(client: Client, folder: &Path, program: &Path) -> Kubelet {
        fs::create_dir_all(folder.join("pods")).unwrap();
        fs::write(folder.join("hosts"), "127.0.0.1 localhost\n").unwrap();
        run("ip link add pods type bridge");
        run("ip addr add 10.77.0.1/24 dev pods");
        run("ip link set pods up");
        let (folder, program) = (folder.into(), program.into());
        Kubelet { client, folder, program, running: HashMap::new(), started: 10, beat: None }
    }

    pub async fn serve(mut self) {
        loop {
            if let Err(why) = self.poll().await {
                eprintln!("the kubelet: {why}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll(&mut self) -> Result<(), kube::Error> {
        if self.beat.is_none_or(|beat| beat.elapsed() > HEARTBEAT) {
            self.beat().await?;
            self.beat = Some(Instant::now());
        }
        self.make_disks().await?;
        let pods: Api<Pod> = Api::default_namespaced(self.client.clone());
        let all = pods.list(&ListParams::default()).await?.items;
        for pod in &all {
            let Some(uid) = pod.uid().filter(|_| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some())) else {
                continue;
            };
            if !self.running.contains_key(&uid) {
                self.start(&uid, pod).await?;
            }
            if pod.metadata.deletion_timestamp.is_none() {
                self.write_volumes(&uid, pod).await?;
            }
            let running = self.running.get_mut(&uid).unwrap();
            if let Some(stopped) = running.watch(pod, &self.program, &self.folder) {
                if stopped {
                    pods.delete(&pod.name_any(), &DeleteParams::default().grace_period(0)).await?;
                }
                continue;
            }
            let status = running.status(is_ready(&running.ip, pod).await);
            if running.status != status {
                pods.patch_status(&pod.name_any(), &PatchParams::default(), &Patch::Merge(json!({"status": status})))
                    .await?;
                running.status = status;
            }
        }
        self.running.retain(|uid, running| {
            let stays = all.iter().any(|pod| pod.uid().as_ref() == Some(uid));
            if !stays {
                running.process.iter_mut().for_each(|process| drop(process.kill()));
                run(&format!("ip netns delete {}", running.network));
            }
            stays
        });
        Ok(())
    }

    /// Sends the machines' heartbeats, and registers the machines if necessary.
    async fn beat(&self) -> Result<(), kube::Error> {
        let (nodes, leases): (Api<Node>, Api<Lease>) =
            (Api::all(self.client.clone()), Api::namespaced(self.client.clone(), "kube-node-lease"));
        let apply = PatchParams::apply("kubelet").force();
        for machine in 0..MACHINES {
            let name = format!("machine-{machine}");
            let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
            nodes.patch(&name, &apply, &Patch::Apply(node)).await?;
            let room = json!({"cpu": "64", "memory": "64Gi", "pods": "99"});
            let now = Timestamp::now().to_string();
            let ready = json!({"type": "Ready", "status": "True", "reason": "Test", "lastHeartbeatTime": now, "lastTransitionTime": now});
            let status = json!({"status": {"capacity": room, "allocatable": room, "conditions": [ready]}});
            nodes.patch_status(&name, &PatchParams::default(), &Patch::Merge(status)).await?;
            let spec =
                json!({"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": MicroTime(Timestamp::now())});
            let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}, "spec": spec});
            leases.patch(&name, &apply, &Patch::Apply(lease)).await?;
        }
        Ok(())
    }

    async fn make_disks(&self) -> Result<(), kube::Error> {
        let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(self.client.clone());
        let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
        for claim in claims.list(&ListParams::default()).await?.items {
            let uid = claim.uid().unwrap();
            if claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_some()) {
                continue;
            }
            let path = self.folder.join("disks").join(&uid);
            fs::create_dir_all(&path).unwrap();
            let volume = json!({
                "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": uid},
                "spec": {
                    "capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": path},
                    "claimRef": {"namespace": "default", "name": claim.name_any(), "uid": uid},
                },
            });
            // If the volume already exists, it is being bound.
            let _ = volumes.create(&PostParams::default(), &serde_json::from_value(volume).unwrap()).await;
        }
        Ok(())
    }

    async fn start(&mut self, uid: &str, pod: &Pod) -> Result<(), kube::Error> {
        self.started += 1;
        let (name, ip, network) = (pod.name_any(), format!("10.77.0.{}", self.started), format!("pod{}", self.started));
        run(&format!("ip netns add {network}"));
        run(&format!("ip link add {network} type veth peer name eth0 netns {network}"));
        run(&format!("ip link set {network} master pods up"));
        run(&format!("ip -n {network} addr add {ip}/24 dev eth0"));
        run(&format!("ip -n {network} link set eth0 up"));
        run(&format!("ip -n {network} link set lo up"));
        // Register the pod under its DNS name in the service. All pods share this hosts file.
        let hosts = fs::read_to_string(self.folder.join("hosts")).unwrap();
        let host = format!("{name}.{}.default.svc", name.rsplit_once('-').unwrap().0);
        let mut lines: Vec<&str> = hosts.lines().filter(|line| !line.ends_with(&host)).collect();
        let line = format!("{ip} {host}");
        lines.push(&line);
        fs::write(self.folder.join("hosts"), lines.join("\n") + "\n").unwrap();

        let folder = self.folder.join("pods").join(uid);
        let running = Running {
            name,
            ip,
            network,
            folder,
            process: None,
            ended: Instant::now() - BACKOFF,
            restarts: 0,
            stopping: None,
            status: Value::Null,
        };
        self.running.insert(uid.into(), running);
        Ok(())
    }

    /// Writes the current contents of config maps and secrets to the volumes, as a kubelet does for running pods.
    async fn write_volumes(&self, uid: &str, pod: &Pod) -> Result<(), kube::Error> {
        let folder = &self.running[uid].folder;
        for volume in pod.spec.as_ref().unwrap().volumes.iter().flatten() {
            let path = folder.join("volumes").join(&volume.name);
            if let Some(claim) = &volume.persistent_volume_claim {
                let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(self.client.clone());
                let disk = claims.get_opt(&claim.claim_name).await?.and_then(|claim| claim.uid());
                if !path.exists()
                    && let Some(disk) = disk
                {
                    fs::create_dir_all(folder.join("volumes")).unwrap();
                    std::os::unix::fs::symlink(self.folder.join("disks").join(disk), &path).unwrap();
                }
                continue;
            }
            fs::create_dir_all(&path).unwrap();
            for (name, bytes) in self.files(volume).await? {
                let file = path.join(name);
                if fs::read(&file).ok().as_ref() != Some(&bytes) {
                    fs::write(file.with_extension("new"), bytes).unwrap();
                    fs::rename(file.with_extension("new"), file).unwrap();
                }
            }
        }
        Ok(())
    }

    async fn files(&self, volume: &Volume) -> Result<BTreeMap<String, Vec<u8>>, kube::Error> {
        if let Some(source) = &volume.config_map {
            let all: Api<ConfigMap> = Api::default_namespaced(self.client.clone());
            let files = all.get(&source.name).await?.data.unwrap_or_default();
            return Ok(files.into_iter().map(|(name, text)| (name, text.into_bytes())).collect());
        }
        let Some(name) = volume.secret.as_ref().and_then(|source| source.secret_name.as_ref()) else {
            return Ok(BTreeMap::new());
        };
        let all: Api<Secret> = Api::default_namespaced(self.client.clone());
        let files = all.get(name).await?.data.unwrap_or_default();
        Ok(files.into_iter().map(|(name, bytes)| (name, bytes.0)).collect())
    }
}

impl Running {
    /// Starts or stops the pod's process as required. For a pod that is being deleted, returns whether the process has
    /// exited.
    fn watch(&mut self, pod: &Pod, program: &Path, shared: &Path) -> Option<bool> {
        let has_ended = self.process.as_mut().is_none_or(|process| process.try_wait().unwrap().is_some());
        if pod.metadata.deletion_timestamp.is_some() {
            let grace = Duration::from_secs(pod.metadata.deletion_grace_period_seconds.unwrap_or(30) as u64);
            match (&mut self.process, self.stopping) {
                (Some(process), None) => drop(kill_process(Pid::from_child(process), Signal::TERM)),
                (Some(process), Some(since)) if since.elapsed() > grace => drop(process.kill()),
                _ => {}
            }
            self.stopping.get_or_insert_with(Instant::now);
            return Some(has_ended);
        }
        if has_ended && self.process.take().is_some() {
            (self.ended, self.restarts) = (Instant::now(), self.restarts + 1);
        }
        if self.process.is_none() && self.ended.elapsed() >= BACKOFF {
            self.process = Some(self.spawn(pod, program, shared));
        }
        None
    }

    fn spawn(&self, pod: &Pod, program: &Path, shared: &Path) -> Child {
        let container = &pod.spec.as_ref().unwrap().containers[0];
        let mut script = format!("set -e\ncd $0\necho {} >/proc/sys/kernel/hostname\n", self.name);
        for path in ["usr", "lib", "lib64", "bin", "proc", "dev"] {
            script += &format!("mkdir -p root/{path}; mount --rbind /{path} root/{path}\n");
        }
        script +=
            "mkdir -p root/etc; touch root/etc/hosts root/ringhold; echo 'hosts: files' >root/etc/nsswitch.conf\n";
        script += &format!("mount --bind {} root/etc/hosts\n", shared.join("hosts").display());
        script += &format!("mount --bind {} root/ringhold\n", program.display());
        for mount in container.volume_mounts.iter().flatten() {
            script += &format!("mkdir -p root{0}; mount --bind volumes/{1}/ root{0}\n", mount.mount_path, mount.name);
        }
        script += "exec chroot root /ringhold \"$@\"";
        let named = |text: &String| text.replace("$(POD_NAME)", &self.name);
        let log = File::options().create(true).append(true).open(self.folder.join("log")).unwrap();
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.network, "unshare", "--mount", "--uts", "sh", "-c", &script])
            .arg(&self.folder);
        command.args(container.args.iter().flatten().map(named));
        for variable in container.env.iter().flatten() {
            command.env(&variable.name, variable.value.as_ref().unwrap_or(&self.name));
        }
        command.stdout(Stdio::null()).stderr(log).spawn().unwrap()
    }

    fn status(&self, is_ready: bool) -> Value {
        let state = match self.process {
            Some(_) => json!({"running": {}, "waiting": null}),
            None => json!({"waiting": {"reason": "CrashLoopBackOff"}, "running": null}),
        };
        let is_ready = is_ready && self.process.is_some();
        let condition = |kind: &str| json!({"type": kind, "status": if is_ready { "True" } else { "False" }});
        let container = json!({
            "name": "ringhold", "ready": is_ready, "restartCount": self.restarts, "image": "ringhold", "imageID": "", "state": state,
        });
        json!({
            "phase": "Running", "podIP": self.ip, "podIPs": [{"ip": self.ip}],
            "conditions": [condition("Ready"), condition("ContainersReady")], "containerStatuses": [container],
        })
    }
}

/// Queries a pod as its readiness probe does, at its only TCP port.
async fn is_ready(ip: &str, pod: &Pod) -> bool {
    let mut ports = pod.spec.as_ref().unwrap().containers[0].ports.iter().flatten();
    let port = ports.find(|port| port.protocol.as_deref() == Some("TCP")).unwrap().container_port as u16;
    let answer = timeout(Duration::from_secs(1), get(ip, port, "/ready", "")).await;
    answer.is_ok_and(|answer| answer.is_ok_and(|text| text.starts_with("HTTP/1.1 200")))
}

/// Returns the whole response to a request. Each of the `headers` ends with CRLF.
pub async fn get(ip: &str, port: u16, path: &str, headers: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect((ip, port)).await?;
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nhost: pod\r\nconnection: close\r\n{headers}\r\n").as_bytes())
        .await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    Ok(text)
}
