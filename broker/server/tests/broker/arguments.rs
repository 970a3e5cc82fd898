//! Invalid arguments of `weir-broker`.

use weir_harness::Addresses;
use weir_harness::options::{BINARY, LONG, Program};

const PATH: &str = env!("CARGO_BIN_EXE_weir-broker");
/// Numbers that are also valid names.
const NAMES: &[&str] = &["1.5", "18446744073709551616"];

#[test]
fn each_invalid_value_of_an_option_is_refused_with_the_valid_ones() {
    let folder = tempfile::tempdir().unwrap();
    let variables = [
        ("WEIR_DATA", "data"),
        ("WEIR_CLIENT_LISTEN", "127.0.0.1:0"),
        ("WEIR_PEER_LISTEN", "127.0.0.1:0"),
        ("WEIR_ADMIN_LISTEN", "127.0.0.1:0"),
        // no machine has this address (RFC 5737), and a broker listens before it opens its data
        ("WEIR_METRICS_LISTEN", "192.0.2.7:0"),
    ];
    let broker = Program { path: PATH, folder: folder.path(), variables: &variables };
    let text = ["", "-1", "1.5", "18446744073709551616", "a b", "\u{1f4a5}"];
    let path = [&text[1..], &[LONG, BINARY]].concat();
    let taken = [
        ("--name", NAMES),
        ("--accept-data-loss", &NAMES[1..]),
        ("--absent-brokers", NAMES),
        ("--data", &path),
        ("--settings", &path),
        ("--variables", &path),
        ("--client-socket", &path),
        ("--cluster-id", &[""]),
        ("--rack", &text),
    ];
    // (a socket cannot have the name of a folder that an earlier test run created)
    let ends = ["cannot listen on ", "File name too long", "at most 107", "--variables "];
    broker.refuses_wrong_values(&taken, &ends);
    broker.ends_with(&[
        (&["--name", "a", "--name", "b"], 2, "cannot be used multiple times"),
        (&["--peers", "b1=h:1,b1=h:2"], 1, "--peers names b1 twice"),
        (&["--peers", "b1=h:1,"], 2, "use name=host:port"),
        (&["--client-listen", "0.0.0.0:0"], 1, "--advertise-host"),
        (
            &["--peer-listen", "[::1]:1", "--admin-listen", "[::1]:1"],
            1,
            "is taken by --peer-listen",
        ),
        (&["--data", PATH], 1, "is not a folder"),
        (&["--name", "a", "verify", "data"], 2, "cannot be used with"),
        (&["--log-format", "json"], 1, r#""level":"ERROR","message":"weir-broker: "#),
        (&["data"], 2, "unrecognized subcommand"),
    ]);
    let alone = Program { variables: &[], ..broker };
    alone.ends_with(&[(&[], 2, "--data <DATA>")]);
    // the command line of an administrator, in an environment with the broker's variables
    broker.ends_with(&[
        (&["verify"], 2, "<DATA>"),
        (&["verify", "nothing"], 1, "nothing is not the folder of a broker"),
        (&["verify", "nothing", "more"], 2, "unexpected argument"),
        (&["verify", "nothing", "-o", "xml"], 2, "possible values: text, json"),
        (&["verify", "nothing", "-o"], 2, "a value is required"),
        (&["verify", "nothing", "-o", "-1"], 2, "possible values: text, json"),
    ]);
}

#[test]
fn the_data_of_a_newer_version_is_refused_and_not_changed() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    std::fs::create_dir_all(data.join("db")).unwrap();
    let broker = Program { path: PATH, folder: folder.path(), variables: &[] };
    let start = Addresses::free().arguments("data".as_ref());
    let start = start.each_ref().map(String::as_str);
    for (format, code, says) in [
        ("3", 76, "has format 3, this version reads formats up to 2; upgrade this broker"),
        ("two", 1, "data/format does not contain a number"),
    ] {
        std::fs::write(data.join("format"), format).unwrap();
        broker.ends_with(&[(&start, code, says), (&["verify", "data"], 1, says)]);
        assert_eq!(std::fs::read_to_string(data.join("format")).unwrap(), format);
        assert_eq!(std::fs::read_dir(data.join("db")).unwrap().count(), 0);
    }
}
