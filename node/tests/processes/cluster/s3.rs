//! Backups and exports in S3, against the real server that `RINGHOLD_TEST_S3` names: see `CONTRIBUTING.md`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread;

use object_store::aws::{AwsAuthorizer, AwsCredential};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;
use ringhold_actor::trial::skipped;
use serde_json::json;

use super::*;

const SERVER: &str = "RINGHOLD_TEST_S3";
/// The access key, and the secret key.
const KEY: &str = "ringhold-test";

/// A new bucket on the test server.
#[derive(Clone)]
pub(super) struct Bucket {
    pub server: SocketAddr,
    name: String,
}

/// The proxy's treatment of a request.
pub(super) enum Fault {
    None,
    /// Answers with this status, without forwarding the request.
    Status(u16),
    /// Answers as S3 does if it fails after it has sent status 200.
    LateError,
    /// Answers with status 200 and only the white space that keeps a connection alive.
    Blank,
    /// Forwards the request, and closes the connection halfway through the response's head or body.
    CutResponse,
    Hang,
    /// Answers with status 200 and this body, as a service for credentials would.
    Answer(String),
}

impl Bucket {
    pub fn create() -> Option<Bucket> {
        let Ok(url) = std::env::var(SERVER) else {
            skipped(format!("{SERVER} names no S3 server"));
            return None;
        };
        let server = url.strip_prefix("http://").and_then(|address| address.parse().ok()).expect("http://IP:PORT");
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos();
        let name = format!("test-{now}-{}", free_address().port());
        let bucket = Bucket { server, name };
        assert_eq!(bucket.send("PUT", "", &[], "").0, 200);
        Some(bucket)
    }

    fn send(&self, method: &str, key: &str, query: &[(&str, &str)], body: &str) -> (u16, String) {
        const ENCODED: AsciiSet = NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_');
        let key = utf8_percent_encode(key, &ENCODED);
        let url = Url::parse_with_params(&format!("http://{}/{}/{key}", self.server, self.name), query).unwrap();
        let mut signed =
            hyper::Request::builder().method(method).uri(url.as_str()).body(body.to_owned().into()).unwrap();
        let credential = AwsCredential { key_id: KEY.into(), secret_key: KEY.into(), token: None };
        AwsAuthorizer::new(&credential, "s3", "us-east-1").try_authorize(&mut signed, None).unwrap();
        let mut request =
            format!("{method} {} HTTP/1.0\r\nhost: {}\r\n", signed.uri().path_and_query().unwrap(), self.server);
        for (name, value) in signed.headers() {
            request += &format!("{name}: {}\r\n", value.to_str().unwrap());
        }
        let (status, _, body) =
            testkit::net::http(self.server, &format!("{request}content-length: {}\r\n\r\n{body}", body.len()));
        (status, body)
    }

    pub fn url(&self, key: &str) -> String {
        format!("s3://{}/{key}", self.name)
    }

    pub fn put(&self, key: &str, body: &str) {
        assert_eq!(self.send("PUT", key, &[], body).0, 200);
    }

    pub fn keys(&self, prefix: &str) -> Vec<String> {
        let (status, listed) = self.send("GET", "", &[("list-type", "2"), ("prefix", prefix)], "");
        assert_eq!(status, 200, "{listed}");
        listed.split("<Key>").skip(1).map(|rest| rest.split_once("</Key>").unwrap().0.into()).collect()
    }

    /// Returns whether the multipart upload of this request still exists.
    fn has_parts(&self, request: &str) -> bool {
        let key = request.split(['?', ' ']).nth(1).unwrap().splitn(3, '/').nth(2).unwrap();
        let id = request.split_once("uploadId=").unwrap().1.split(['&', ' ']).next().unwrap();
        self.send("GET", key, &[("uploadId", id)], "").0 == 200
    }

    /// Counts the open multipart uploads of a key.
    fn uploads(&self, key: &str) -> usize {
        let (status, listed) = self.send("GET", "", &[("uploads", ""), ("prefix", key)], "");
        assert_eq!(status, 200, "{listed}");
        listed.matches("<UploadId>").count()
    }

    /// Starts a proxy in front of the server. `fault` gets the head of each request.
    pub fn proxy(&self, fault: impl FnMut(&str) -> Fault + Send + 'static) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, server, fault) = (listener.local_addr().unwrap(), self.server, Arc::new(Mutex::new(fault)));
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let fault = fault.clone();
                thread::spawn(move || forward(stream, server, &|head| (*fault.lock())(head)));
            }
        });
        address
    }
}

fn forward(mut client: TcpStream, server: SocketAddr, fault: &dyn Fn(&str) -> Fault) -> std::io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(client.try_clone()?), String::new());
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let error = |status: u16| {
        let code = if status == 409 { "ConditionalRequestConflict" } else { "Injected" };
        let body = format!("<Error><Code>{code}</Code><Message>by the test</Message></Error>");
        format!("HTTP/1.1 {status} Error\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    };
    let is_cut = match fault(&head) {
        Fault::None => false,
        Fault::CutResponse => true,
        Fault::Status(status) => return client.write_all(error(status).as_bytes()),
        Fault::LateError => return client.write_all(error(200).as_bytes()),
        Fault::Blank => return client.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n \n "),
        Fault::Answer(text) => return write!(client, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{text}"),
        Fault::Hang => return reader.read_to_end(&mut body).map(drop),
    };
    let (mut upstream, mut response) = (TcpStream::connect(server)?, Vec::new());
    upstream.write_all(head.replace("\r\n\r\n", "\r\nconnection: close\r\n\r\n").as_bytes())?;
    // A server may refuse a request before it has read the body.
    let _ = upstream.write_all(&body);
    let _ = upstream.read_to_end(&mut response);
    client.write_all(&response[..if is_cut { response.len() / 2 } else { response.len() }])
}

/// Points a command at this endpoint, regardless of the test's environment, and gives it a dedicated `TMPDIR`.
pub(super) fn use_endpoint<'a>(command: &'a mut Command, place: &Place, endpoint: SocketAddr) -> &'a mut Command {
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("AWS_")) {
        command.env_remove(name);
    }
    fs::create_dir_all(place.folder("tmp")).unwrap();
    command.env("AWS_ENDPOINT_URL", format!("http://{endpoint}")).env("TMPDIR", place.folder("tmp"));
    command.env("AWS_ACCESS_KEY_ID", KEY).env("AWS_SECRET_ACCESS_KEY", KEY)
}

/// A command with the data directory of this name.
pub(super) fn command(place: &Place, name: &str, endpoint: SocketAddr, args: &[&str]) -> Command {
    let mut command = ringhold();
    command.args(args).args(["--json", "--deadline", "60s", "--data-dir"]).arg(place.folder(name));
    if let Ok(address) = fs::read_to_string(place.folder(&format!("{name}.address"))) {
        command.args(["--address", &address]);
    }
    use_endpoint(&mut command, place, endpoint).current_dir(place.folder.path());
    command
}

#[track_caller]
pub(super) fn succeeds(mut command: Command) -> Value {
    let (code, stdout, stderr) = testkit::run(&mut command);
    assert_eq!(code, 0, "{stderr}");
    serde_json::from_str(&stdout).unwrap()
}

#[track_caller]
fn fails(mut command: Command, expected: i32, text: &str) {
    let (code, _, stderr) = testkit::run(&mut command);
    assert!(code == expected && stderr.contains(text), "exit code {code}, and no `{text}` in\n{stderr}");
    assert!(!stderr.contains("X-Amz-"), "{stderr}");
}

pub(super) fn count(node: &Node, filter: &str) -> u64 {
    node.json(&["actor", "count", "counter", "--where", filter])["count"].as_u64().unwrap()
}

#[test]
fn other_urls_are_refused_by_every_command_and_create_nothing() {
    let place = Place::new();
    let unused = TcpListener::bind("127.0.0.1:0").unwrap();
    let commands: [&[&str]; 7] = [
        &["cluster", "backup"],
        &["cluster", "restore"],
        &["cluster", "restore", "--type", "counter"],
        &["actor", "export", "--out"],
        &["actor", "import"],
        &["storage", "export"],
        &["storage", "import"],
    ];
    let with = |args: &[&str], url: &str| command(&place, "a", unused.local_addr().unwrap(), &[args, &[url]].concat());
    for args in commands {
        fails(with(args, "gs://bucket/x"), 2, "`gs:` URLs are not supported");
        fails(with(args, "s3:/bucket/x"), 2, "two slashes");
        let mut anonymous = with(args, "s3://bucket/x");
        anonymous.env_remove("AWS_SECRET_ACCESS_KEY");
        fails(anonymous, 2, "there are no credentials");
    }
    fails(with(&["cluster", "certificate", "--role", "use", "--out"], "s3://bucket/x"), 2, "takes no URL");
    let created: Vec<_> = fs::read_dir(place.folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(created, ["tmp"]);
}

#[test]
#[ignore = "needs an S3 server"]
fn backups_and_exports_come_back_from_s3() {
    let Some(bucket) = Bucket::create() else { return };
    let (place, runtime) = (Place::new(), Runtime::new().unwrap());
    let on = |name: &str, args: &[&str]| command(&place, name, bucket.server, args);
    let [backup, export, file] = ["früh + spät/100%", "export/", "node.rh"].map(|key| bucket.url(key));
    let a = place.start("a", &[]);
    let client = runtime.block_on(client(&[&a]));
    runtime.block_on(add_to_all(&client, 1));
    assert_eq!(succeeds(on("a", &["cluster", "backup", &backup]))["folder"], backup);
    runtime.block_on(add_to_all(&client, 2));
    assert_eq!(succeeds(on("a", &["actor", "export", "--out", &export]))["actors"], ACTORS);

    succeeds(on("a", &["cluster", "restore", &backup, "--type", "counter", "--yes"]));
    assert_eq!(count(&a, "count = 1"), ACTORS);
    succeeds(on("a", &["actor", "import", &export, "--replace", "--yes"]));
    assert_eq!(count(&a, "count = 2"), ACTORS);

    let stored = bucket.keys("");
    fails(on("a", &["cluster", "backup", &backup]), 2, "already exists");
    fails(on("a", &["cluster", "backup", &bucket.url("")]), 2, "already exists");
    fails(on("a", &["cluster", "backup", "s3://no-such-bucket/x"]), 1, "Create the bucket first");
    fails(on("b", &["cluster", "restore", &bucket.url("none")]), 2, "does not exist");
    fails(on("b", &["cluster", "restore", &export]), 2, "contains no backup.json");
    let mut forbidden = on("a", &["cluster", "backup", &bucket.url("x")]);
    forbidden.env("AWS_SECRET_ACCESS_KEY", "wrong");
    fails(forbidden, 1, "SignatureDoesNotMatch");
    assert_eq!(bucket.keys(""), stored);
    drop(runtime);
    a.stop();

    succeeds(on("a", &["storage", "export", &file]));
    fails(on("a", &["storage", "export", &file]), 2, "already exists");
    fails(on("a", &["storage", "export", &export]), 2, "names no object");
    succeeds(on("c", &["storage", "import", &file]));
    assert_eq!(succeeds(on("c", &["storage", "show", "cpu0", "counter", "7"]))["state"]["count"], 2);

    // Other programs leave such objects.
    bucket.put("früh + spät/100%/Icon\r", "");
    bucket.put("früh + spät/100%/", "");
    succeeds(on("b", &["cluster", "restore", &backup]));
    assert_eq!(count(&place.start("b", &[]), "count = 1"), ACTORS);
    bucket.put("früh + spät/100%/device-0.ckpt", "damaged");
    fails(on("d", &["cluster", "restore", &backup]), 1, &format!("{backup}/device-0.ckpt"));
    assert!(!place.folder("d").exists());
    assert_eq!(fs::read_dir(place.folder("tmp")).unwrap().count(), 0, "no temporary copy is left");
}

#[test]
fn a_workload_gets_its_credentials_from_the_source_that_its_variables_name() {
    let place = Place::new();
    let (requests, signed) = channel();
    let unused = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = Bucket { server: unused.local_addr().unwrap(), name: String::new() }.proxy(move |head| {
        let json = |id: &str| {
            json!({"AccessKeyId": id, "SecretAccessKey": "s", "Token": "t", "Expiration": "2999-01-01T00:00:00Z"}).to_string()
        };
        Fault::Answer(match head.split([' ', '?']).nth(1).unwrap() {
            "/sts" if head.contains("WebIdentityToken=proof") => {
                "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>web</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
                 <SessionToken>t</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration></Credentials>\
                 </AssumeRoleWithWebIdentityResult></R>"
                    .into()
            }
            "/pod" if head.contains("authorization: proof") => json("pod"),
            "/latest/api/token" | "/latest/meta-data/iam/security-credentials/" => "role".into(),
            "/latest/meta-data/iam/security-credentials/role" => json("instance"),
            "/bucket/" => {
                requests.send(head.to_owned()).unwrap();
                "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>".into()
            }
            _ => return Fault::Status(403),
        })
    });
    let url = format!("http://{server}");
    let token = place.folder("token");
    fs::write(&token, "proof").unwrap();
    let token = token.to_str().unwrap();
    let restore = |variables: &[(&str, &str)]| {
        let mut command = command(&place, "a", server, &["cluster", "restore", "s3://bucket/x"]);
        command.env_remove("AWS_ACCESS_KEY_ID").env_remove("AWS_SECRET_ACCESS_KEY");
        command.env("AWS_EC2_METADATA_SERVICE_ENDPOINT", &url).envs(variables.iter().copied());
        command
    };
    let web = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token),
        ("AWS_ROLE_ARN", "r"),
        ("AWS_ENDPOINT_URL_STS", &format!("{url}/sts")),
    ];
    let pod = [
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &format!("{url}/pod")),
    ];
    for (id, variables) in [("web", &web[..]), ("pod", &pod), ("instance", &[("AWS_EC2_METADATA_DISABLED", "false")])] {
        fails(restore(variables), 2, "does not exist");
        let head = signed.try_recv().unwrap();
        assert!(head.contains(&format!("Credential={id}%2F")) && head.contains("X-Amz-Security-Token=t"), "{head}");
    }
    fails(restore(&[]), 2, "there are no credentials");
    fs::write(token, "expired").unwrap();
    fails(restore(&web), 1, "cannot get credentials for S3: the server answered 403 Forbidden (Injected: by the test)");
    fs::write(token, "proof\n").unwrap();
    fails(restore(&pod), 2, "must not contain a line break");
    assert!(signed.try_recv().is_err());
}

#[test]
#[ignore = "needs an S3 server"]
fn a_large_upload_outlasts_transient_faults_and_never_looks_complete_after_others() {
    /// Enough for two parts.
    const MANY: u64 = 320_000;
    let Some(bucket) = Bucket::create() else { return };
    let place = Place::new();
    let a = place.start("a", &[]);
    Runtime::new().unwrap().block_on(async {
        let client = client(&[&a]).await;
        for key in 0..MANY {
            client.tell(key, counter::Message::Add { amount: 1 }).await.unwrap();
        }
        client.flush().await.unwrap();
        client.ask(MANY - 1, counter::Message::Read).await.unwrap();
    });
    let backup = |endpoint, key: &str| command(&place, "a", endpoint, &["cluster", "backup", &bucket.url(key)]);

    // The first request of each kind fails. Some of them take effect nevertheless.
    let (mut seen, (faults, injected)) = (BTreeSet::new(), channel());
    let mut conflicted = None;
    let flaky = bucket.proxy(move |head| {
        let is_complete = head.starts_with("POST") && head.contains("uploadId=");
        // S3 never completes an upload that has met a conflict.
        let id = head.split_once("uploadId=").and_then(|(_, rest)| rest.split(['&', ' ']).next());
        if is_complete && id.is_some_and(|id| conflicted.get_or_insert_with(|| id.to_owned()) == id) {
            return Fault::Status(409);
        }
        let mut rules = [
            ("begin", head.starts_with("POST") && !is_complete, Fault::CutResponse),
            ("blank", is_complete, Fault::Blank),
            ("list", head.contains("list-type"), Fault::Status(503)),
            ("create", head.starts_with("PUT") && head.contains("cluster.state"), Fault::CutResponse),
            ("part", head.contains("partNumber=2"), Fault::Status(500)),
            ("late error", is_complete, Fault::LateError),
            ("complete", is_complete, Fault::CutResponse),
            (
                "no conditional writes",
                head.contains("backup.json") && head.contains("if-none-match"),
                Fault::Status(501),
            ),
            ("download", head.contains("range: bytes=8388608-"), Fault::CutResponse),
        ]
        .into_iter();
        let Some((name, _, fault)) = rules.find(|(name, applies, _)| *applies && seen.insert(*name)) else {
            return Fault::None;
        };
        faults.send(name).unwrap();
        fault
    });
    succeeds(backup(flaky, "flaky"));
    succeeds(command(&place, "b", flaky, &["cluster", "restore", &bucket.url("flaky")]));
    assert_eq!((injected.try_iter().count(), bucket.uploads("flaky/device-0.ckpt")), (9, 0));
    assert_eq!(count(&place.start("b", &[]), "count = 1"), MANY);

    // From the second part on, the server refuses, or hangs until the command gets a signal.
    for (key, signal) in [("refused", None), ("stopped", Some(Signal::TERM)), ("killed", Some(Signal::KILL))] {
        let (parts, second) = channel();
        let proxy = bucket.proxy(move |head| {
            if !head.contains("partNumber=2") {
                return Fault::None;
            }
            let _ = parts.send(head.to_string());
            if signal.is_some() { Fault::Hang } else { Fault::Status(403) }
        });
        let running = backup(proxy, key).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let part = second.recv_timeout(PATIENCE).unwrap();
        if let Some(signal) = signal {
            kill_process(Pid::from_child(&running), signal).unwrap();
        }
        let ended = running.wait_with_output().unwrap();
        if key == "killed" {
            assert!(bucket.has_parts(&part) && bucket.uploads("killed/device-0.ckpt") == 1);
            fails(command(&place, "c", bucket.server, &["cluster", "restore", &bucket.url(key)]), 2, "incomplete");
        } else {
            let stderr = String::from_utf8(ended.stderr).unwrap();
            assert!(ended.status.code() == Some(1) && stderr.contains("nothing was stored"), "{stderr}");
            assert!(!bucket.has_parts(&part) && bucket.keys(key).is_empty(), "{key}");
        }
    }

    // Another program writes to the same prefix after it was found to be free.
    let other = bucket.clone();
    let raced = bucket.proxy(move |head| {
        if head.contains("uploads=") {
            other.put("raced/device-0.ckpt", "of another backup");
        }
        Fault::None
    });
    fails(backup(raced, "raced"), 1, "already exists");
    assert_eq!(bucket.keys("raced"), ["raced/device-0.ckpt"]);
}
