//! One valid command line for every command. They succeed in this order on a single broker with a
//! topic `orders` that has messages, two of them scheduled, and a subscription `mail` to it that
//! has a dead-letter topic and a snapshot `before`. The compacted topic `addresses` has the
//! key `ann`.

/// Placeholder for a file of manifests or a data folder. With `.policy` it is the manifest of the
/// policy `erp`, and with `.jwks` a key set.
pub const PATH: &str = "PATH";

/// The command lines.
pub const COMMANDS: &[&[&str]] = &[
    &["serve", "--listen", "127.0.0.1:0", "--data", PATH],
    &["topic", "list"],
    &["topic", "describe", "orders"],
    &["topic", "get", "addresses", "ann"],
    &["topic", "apply", "--file", PATH],
    &["scheduled", "cancel", "orders", "0", "0"],
    &["topic", "unschedule", "orders", "0", "1"],
    &["subscription", "list"],
    &["subscription", "describe", "mail"],
    &["subscription", "apply", "--file", PATH],
    &["subscription", "snapshot", "mail", "after"],
    &["subscription", "snapshots", "mail"],
    &["subscription", "seek", "mail", "--to", "earliest"],
    &["subscription", "redrive", "mail"],
    &["cluster", "status"],
    &["cluster", "health"],
    &["doctor"],
    &["top", "--interval", "500ms"],
    &["cluster", "add", "weir-1"],
    &["cluster", "drain", "1", "--cancel"],
    &["cluster", "finalize-upgrade"],
    &["whoami"],
    &["access", "can", "i", "Publish", "orders"],
    &["access", "who-can", "Publish", "orders"],
    &["access", "suggest"],
    &["access", "request", "Publish", "orders"],
    &["security", "status"],
    &["security", "revoke", "--principal", "user:shop/erp"],
    &["policy", "apply", "--file", "PATH.policy"],
    &["policy", "list"],
    &["policy", "delete", "erp"],
    &["user", "apply", "erp", "--new-password-file", "PATH.password"],
    &["user", "list"],
    &["user", "delete", "erp"],
    &["issuer", "apply", "corp", "--iss", "a", "--audience", "b", "--jwks-file", "PATH.jwks"],
    &["issuer", "list"],
    &["issuer", "delete", "corp"],
    &["certificates", "--folder", "PATH.pki", "--client", "erp"],
    &["publish", "orders", "--output", "json"],
    &["consume", "--topic", "orders", "--from", "earliest"],
    &["bench", "produce", "--topic", "orders", "--records", "1"],
    &["bench", "consume", "--topic", "orders", "--records", "1"],
    &["bench", "latency", "--topic", "orders", "--records", "1"],
    &["bench", "share", "--subscription", "mail", "--consumers", "1", "--records", "1"],
    &["bench", "verify", "--topic", "orders", "--seconds", "1", "--keys", "1"],
    &["group", "reset", "billing", "--topic", "orders", "--to", "earliest"],
    &["group", "describe", "billing"],
    &["group", "list"],
    &["completions", "bash"],
    &["man", "--folder", "PATH.man"],
    &["subscription", "delete", "mail"],
    &["topic", "delete", "orders"],
];
