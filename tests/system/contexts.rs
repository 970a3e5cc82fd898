//! `weir context`, and the commands that use what it has stored.

use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use weir_harness::Cluster;

/// Runs `weir` in a folder, with only the contexts in `home`. Returns its code and all its output.
fn weir(cluster: &Cluster, home: &Path, folder: &Path, line: &str) -> (i32, String) {
    let mut weir = cluster.weir();
    weir.env_clear().env("HOME", home).current_dir(folder).args(line.split(' '));
    let out = weir.output().unwrap();
    (out.status.code().unwrap(), String::from_utf8([out.stdout, out.stderr].concat()).unwrap())
}

#[test]
fn a_context_is_added_used_from_any_folder_listed_and_removed() {
    let cluster = Cluster::builder().secure().start();
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let run = |line: &str| weir(&cluster, home, home, line);
    let good = |line: &str| {
        let (code, said) = run(line);
        assert_eq!(code, 0, "{line}: {said}");
        said
    };
    let listed = || serde_json::from_str::<Value>(&good("context list -o json")).unwrap();
    assert_eq!(listed(), json!([]));

    let ca = cluster.file("ca_file");
    let add = format!("context add prod --server {} --ca-file ca.crt", cluster.servers);
    let with_token = format!("{add} --token-file admin.token");
    let (code, said) = weir(&cluster, home, ca.parent().unwrap(), &with_token);
    assert_eq!(code, 0, "{said}");
    let file = home.join(".config/weir/config.yaml");
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&file), mode(file.parent().unwrap())), (0o600, 0o700));
    assert_eq!(listed()[0]["current"], false);
    good("context use prod");
    assert!(good("whoami").contains("admin"));

    let other = "  2027:\n    exec:\n      command: login\n      args:\n      - secret\n      \
        interactiveMode: Never\n";
    let text = std::fs::read_to_string(&file).unwrap();
    let text = text.replace("contexts:\n", &format!("contexts:\n{other}"));
    std::fs::write(&file, format!("# mine\n{text}")).unwrap();
    let token = std::fs::read_to_string(cluster.file("admin_token_file")).unwrap();
    for said in [good("context list"), listed().to_string()] {
        assert!(said.contains("token from login"), "{said}");
        assert!(!said.contains("secret") && !said.contains(token.trim()), "{said}");
    }

    let before = std::fs::read_to_string(&file).unwrap();
    for (line, code, says) in [
        ("context add prod --server 127.0.0.1:1", 1, "add --replace"),
        ("context add a", 2, "add --server"),
        ("context add a --server nowhere", 2, "nowhere"),
        ("context add a --server 127.0.0.1:1 --ca-file absent", 1, "absent"),
        ("context add a --server 127.0.0.1:1 --user a/b", 1, "--password-file"),
        ("context use a", 1, "it has [2027, prod]"),
        ("context remove a", 1, "has no context 'a'"),
    ] {
        let (ended, said) = run(line);
        assert!(ended == code && said.contains(says), "{line}: {ended}: {said}");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), before, "{line}");
    }

    good("context add prod --server 127.0.0.1:1 --replace");
    let prod =
        json!({"name": "prod", "current": true, "server": "127.0.0.1:1", "identity": "anonymous"});
    assert_eq!(listed()[1], prod);
    good("context remove prod");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), format!("# mine\ncontexts:\n{other}"));
    good("context use 2027");
    good("context use --none");
    good("context remove 2027");
    assert_eq!((listed(), mode(&file)), (json!([]), 0o600));
}
