//! A Kubernetes control plane on loopback: etcd, the API server, the scheduler and the controllers. It exits with this
//! process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Namespace;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};

const PORT: u16 = 16_443;
const ETCD_PORT: u16 = 23_790;
const LIMIT: Duration = Duration::from_secs(60);

/// Starts the control plane from the programs in a directory. Returns the operator's kubeconfig, which is limited to
/// its role, and a client with full permissions.
pub async fn start(programs: &Path, folder: &Path) -> (PathBuf, Client) {
    let key = folder.join("accounts.key");
    let made = Command::new("openssl").args(["genrsa", "-out"]).arg(&key).arg("2048").stderr(Stdio::null()).status();
    assert!(made.unwrap().success(), "openssl makes a key");
    let operator = "operator,system:serviceaccount:ringhold-operator:ringhold-operator,2";
    fs::write(folder.join("tokens.csv"), format!("test,test,1,\"system:masters\"\n{operator}\n")).unwrap();
    let config = folder.join("kubeconfig");
    let text = format!(
        "apiVersion: v1\nkind: Config\nclusters: [{{name: test, cluster: {{server: 'https://127.0.0.1:{PORT}', \
         insecure-skip-tls-verify: true}}}}]\nusers: [{{name: test, user: {{token: test}}}}]\ncontexts: [{{name: test, \
         context: {{cluster: test, user: test}}}}]\ncurrent-context: test\n"
    );
    fs::write(&config, &text).unwrap();
    let of_operator = folder.join("kubeconfig.operator");
    fs::write(&of_operator, text.replace("token: test", "token: operator")).unwrap();

    let (key, config_text) = (key.display().to_string(), config.display().to_string());
    let [etcd, peers] = [ETCD_PORT, ETCD_PORT + 1].map(|port| format!("http://127.0.0.1:{port}"));
    let path = |name: &str| folder.join(name).display().to_string();
    let run = |program: PathBuf, args: &[&str]| {
        let log = File::create(folder.join(program.file_name().unwrap()).with_extension("log")).unwrap();
        let mut command = Command::new(&program);
        command.args(args).stdout(log.try_clone().unwrap()).stderr(log);
        drop(command.spawn().unwrap_or_else(|why| panic!("{}: {why}", program.display())));
    };
    run(
        "etcd".into(),
        &[
            "--data-dir",
            &path("etcd"),
            "--unsafe-no-fsync",
            "--listen-client-urls",
            &etcd,
            "--advertise-client-urls",
            &etcd,
            "--listen-peer-urls",
            &peers,
        ],
    );
    run(
        programs.join("kube-apiserver"),
        &[
            "--etcd-servers",
            &etcd,
            "--bind-address",
            "127.0.0.1",
            "--advertise-address",
            "127.0.0.1",
            "--secure-port",
            &PORT.to_string(),
            "--cert-dir",
            &path("pki"),
            "--token-auth-file",
            &path("tokens.csv"),
            "--authorization-mode",
            "RBAC",
            "--service-cluster-ip-range",
            "10.0.0.0/24",
            "--service-account-issuer",
            "https://test",
            "--service-account-signing-key-file",
            &key,
            "--service-account-key-file",
            &key,
            "--endpoint-reconciler-type",
            "none",
            "--disable-admission-plugins",
            "ServiceAccount",
        ],
    );
    let client = client(&config).await;
    let began = Instant::now();
    let namespaces: Api<Namespace> = Api::all(client.clone());
    while namespaces.get("default").await.is_err() {
        assert!(began.elapsed() < LIMIT, "the API server answers; its log is in {}", folder.display());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let common =
        ["--kubeconfig", &config_text, "--leader-elect=false", "--cert-dir", &path("pki"), "--secure-port", "0"];
    run(programs.join("kube-scheduler"), &common);
    let keys = ["--service-account-private-key-file", &key, "--use-service-account-credentials=false"];
    run(programs.join("kube-controller-manager"), &[&common[..], &keys[..]].concat());
    (of_operator, client)
}

async fn client(config: &Path) -> Client {
    let config = Kubeconfig::read_from(config).unwrap();
    Client::try_from(Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await.unwrap()).unwrap()
}
