//! Tests which directories are opened, repaired and refused.

use std::process::{Command, Stdio};

use super::*;

fn open(path: &Path) -> Result<DataFolder, Error> {
    DataFolder::open(path, || [7; 16])
}

fn scratch() -> tempfile::TempDir {
    tempfile::tempdir().unwrap()
}

#[test]
fn a_new_folder_is_private_and_keeps_its_node_id() {
    let scratch = scratch();
    let path = scratch.path().join("a/b");
    let first = open(&path).unwrap().node_id();
    assert_eq!(first.get_version_num(), 4);
    let again = DataFolder::open(&path, || panic!("only a new folder needs an id")).unwrap();
    assert_eq!(again.node_id(), first);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
    assert!(!path.join(PROBE_FILE).exists());
}

#[test]
fn looking_at_a_folder_finds_what_opening_it_would_and_changes_nothing() {
    let scratch = scratch();
    let [new, old, foreign] = ["new", "old", "foreign"].map(|name| scratch.path().join(name));
    assert!(DataFolder::check(&new).is_ok() && !new.exists());
    drop(open(&old).unwrap());
    DataFolder::check(&old).unwrap();
    fs::write(old.join("VERSION"), "99").unwrap();
    assert!(matches!(DataFolder::check(&old), Err(Error::OtherVersion { found: 99, .. })));
    fs::create_dir(&foreign).unwrap();
    DataFolder::check(&foreign).unwrap();
    fs::write(foreign.join("file"), "mine").unwrap();
    assert!(matches!(DataFolder::check(&foreign), Err(Error::NotOurs(_))));
    assert!(matches!(DataFolder::check(&foreign.join("file")), Err(Error::NotAFolder(_))));
    assert_eq!(fs::read_dir(&foreign).unwrap().count(), 1);
}

#[test]
fn an_interrupted_first_start_is_no_obstacle() {
    let scratch = scratch();
    for name in ["LOCK", "NODE_ID", "VERSION.new", "PROBE"] {
        fs::write(scratch.path().join(name), "").unwrap();
    }
    open(scratch.path()).unwrap();
}

#[test]
fn another_version_is_refused_with_both_numbers() {
    let scratch = scratch();
    drop(open(scratch.path()).unwrap());
    for (version, advice) in [("4", "newer Ringhold"), ("0", "convert it")] {
        fs::write(scratch.path().join("VERSION"), version).unwrap();
        let error = open(scratch.path()).unwrap_err();
        assert!(matches!(error, Error::OtherVersion { found, .. } if found.to_string() == version));
        let text = error.to_string();
        assert!(text.contains(&format!("version {version}")) && text.contains("reads 3"), "{text}");
        assert!(text.contains(advice), "{text}");
        assert_eq!(fs::read(scratch.path().join("VERSION")).unwrap(), version.as_bytes());
    }
}

#[test]
fn a_folder_from_before_there_were_checkpoints_or_a_control_plane_is_taken_over_as_it_is() {
    let scratch = scratch();
    let first = open(scratch.path()).unwrap().node_id();
    for before in ["1\n", "2\n"] {
        fs::write(scratch.path().join("VERSION"), before).unwrap();
        assert_eq!(open(scratch.path()).unwrap().node_id(), first);
        // The version number now makes an older build refuse the directory.
        assert_eq!(fs::read_to_string(scratch.path().join("VERSION")).unwrap(), "3\n");
    }
}

#[test]
fn damaged_files_are_named_with_what_they_hold() {
    let scratch = scratch();
    drop(open(scratch.path()).unwrap());
    let says = |name: &str, bytes: &[u8], expected: &str| {
        let good = fs::read(scratch.path().join(name)).unwrap();
        fs::write(scratch.path().join(name), bytes).unwrap();
        let text = open(scratch.path()).unwrap_err().to_string();
        assert!(text.contains(name) && text.contains(expected), "{text}");
        fs::write(scratch.path().join(name), good).unwrap();
    };
    says("VERSION", b"one", "holds \"one\", not a format version");
    says("VERSION", b"", "holds \"\"");
    says("VERSION", &[0xff, 0xfe], "not a format version");
    says("NODE_ID", b"nobody", "not a node id");
    open(scratch.path()).unwrap();
}

#[test]
fn a_file_and_a_folder_of_someone_else_are_refused_untouched() {
    let scratch = scratch();
    let file = scratch.path().join("file");
    fs::write(&file, "mine").unwrap();
    assert!(matches!(open(&file), Err(Error::NotAFolder(_))));
    assert!(matches!(open(&file.join("under")), Err(Error::NotAFolder(_))));
    assert!(matches!(open(scratch.path()), Err(Error::NotOurs(_))));
    assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 1);
}

#[test]
fn a_folder_held_by_another_process_names_it_until_it_dies() {
    // The other process runs this test too.
    if let Some(path) = std::env::var_os("RINGHOLD_TEST_HOLD") {
        let _held = open(Path::new(&path)).unwrap();
        println!("\nheld");
        let _ = io::stdin().read(&mut [0]);
        return;
    }
    let scratch = scratch();
    let mut other = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "--nocapture", "folder::tests::a_folder_held_by_another_process_names_it_until_it_dies"])
        .env("RINGHOLD_TEST_HOLD", scratch.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = io::BufRead::lines(io::BufReader::new(other.stdout.take().unwrap()));
    assert!(lines.any(|line| line.unwrap() == "held"));
    let text = open(scratch.path()).unwrap_err().to_string();
    assert!(text.contains(&format!("in use by process {}", other.id())), "{text}");
    other.kill().unwrap();
    other.wait().unwrap();
    open(scratch.path()).unwrap();
}

#[test]
fn a_process_on_another_machine_is_not_taken_for_one_here() {
    let scratch = scratch();
    let _held = open(scratch.path()).unwrap();
    fs::write(scratch.path().join(LOCK_FILE), "1\nelsewhere\n").unwrap();
    let text = open(scratch.path()).unwrap_err().to_string();
    assert!(text.contains("in use by process 1 on machine elsewhere: stop it"), "{text}");
}

#[test]
fn what_takes_the_place_of_the_control_data_does_so_though_the_process_dies_in_the_middle() {
    let scratch = scratch();
    let folder = open(scratch.path()).unwrap();
    let has = |name: &str| fs::read_to_string(scratch.path().join(name).join("log")).ok();
    let make = |path: PathBuf, text: &str| {
        fs::create_dir(&path).unwrap();
        fs::write(path.join("log"), text).unwrap();
    };
    make(folder.control_path(), "first");
    make(folder.next_control_path(), "second");
    folder.replace_control().unwrap();
    assert_eq!([has("control"), has("control.old")], [Some("second".into()), Some("first".into())]);

    make(folder.next_control_path(), "third");
    drop(folder);
    drop(open(scratch.path()).unwrap());
    assert_eq!(has("control").unwrap(), "second", "it may not be complete");
    fs::remove_dir_all(scratch.path().join("control.old")).unwrap();
    fs::rename(scratch.path().join("control"), scratch.path().join("control.old")).unwrap();
    drop(open(scratch.path()).unwrap());
    assert_eq!([has("control"), has("control.old")], [Some("third".into()), Some("second".into())]);
}

#[test]
fn readers_share_a_directory_and_keep_a_node_out() {
    let scratch = scratch();
    drop(open(scratch.path()).unwrap());
    let _readers = [(); 2].map(|()| DataFolder::inspect(scratch.path()).unwrap());
    assert!(open(scratch.path()).unwrap_err().to_string().contains("in use by a `ringhold storage` command"));
}

#[test]
fn one_process_cannot_hold_a_folder_twice() {
    let scratch = scratch();
    let _held = open(scratch.path()).unwrap();
    let text = open(scratch.path()).unwrap_err().to_string();
    assert!(text.contains(&format!("process {}", std::process::id())), "{text}");
}

#[test]
fn a_full_disk_is_found_at_the_start() {
    let scratch = scratch();
    // Every write to /dev/full fails with ENOSPC, as the disk's would.
    std::os::unix::fs::symlink("/dev/full", scratch.path().join(PROBE_FILE)).unwrap();
    let error = open(scratch.path()).unwrap_err();
    assert!(matches!(error, Error::DiskFull { .. }), "{error:?}");
    assert!(error.to_string().contains("no space is left"), "{error}");
    assert!(!scratch.path().join(VERSION_FILE).exists());
}

#[test]
fn no_permission_is_said_so() {
    let scratch = scratch();
    if user() == 0 {
        // Root may write anywhere except in the kernel's own file systems.
        let text = open(Path::new("/proc/ringhold")).unwrap_err().to_string();
        assert!(text.contains("/proc/ringhold"), "{text}");
    } else {
        fs::set_permissions(scratch.path(), Permissions::from_mode(0o500)).unwrap();
        assert!(matches!(open(&scratch.path().join("new")), Err(Error::NoPermission { .. })));
        fs::set_permissions(scratch.path(), Permissions::from_mode(0o700)).unwrap();
    }
    let error = at("create", Path::new("x"))(io::Error::from_raw_os_error(13));
    assert!(error.to_string().contains(&format!("id {}", user())), "{error}");
    assert!(matches!(at("create", Path::new("x"))(io::Error::from_raw_os_error(30)), Error::ReadOnly(_)));
}

#[test]
fn a_member_gets_its_version_and_its_id_back() {
    let scratch = scratch();
    let path = scratch.path();
    let id = open(path).unwrap().node_id();
    Membership::write(path, id.into_bytes(), b"view").unwrap();
    let other_id = Uuid::from_bytes([1; 16]).to_string();
    for (name, content) in [("VERSION", None), ("VERSION", Some("")), ("NODE_ID", None), ("NODE_ID", Some(&*other_id))]
    {
        match content {
            Some(content) => fs::write(path.join(name), content).unwrap(),
            None => fs::remove_file(path.join(name)).unwrap(),
        }
        DataFolder::check(path).unwrap();
        assert!(matches!(DataFolder::inspect(path).unwrap().damage(), [only] if only.contains(name)));
        let folder = DataFolder::open(path, || panic!("it must not become another node")).unwrap();
        assert_eq!((folder.node_id(), folder.membership().unwrap().view()), (id, &b"view"[..]));
        drop(folder);
        assert!(DataFolder::inspect(path).unwrap().damage().is_empty());
    }
    fs::remove_file(path.join("VERSION")).unwrap();
    fs::create_dir(path.join(format!("{INCOMPLETE_PREFIX}killed"))).unwrap();
    assert!(open(path).unwrap_err().to_string().contains("interrupted"));
}
