//! A Kafka for the tests of `tests/system/kafka`. They kill its brokers, and sign in with SCRAM.

use super::{BROKERS, QUICK_START, broker, download, start_on};
use crate::run::{Stage, free_port, run};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const USERS: &[&str] = &[
    "--add-scram=SCRAM-SHA-256=[name=default/erp,password=secret]",
    "--add-scram=SCRAM-SHA-512=[name=default/erp,password=secret]",
];
/// Internal topics survive a broker and have few partitions, and compaction begins soon.
const SETTINGS: &str = "default.replication.factor=3
offsets.topic.num.partitions=6
log.cleaner.backoff.ms=500
log.cleaner.dedupe.buffer.size=16777216
inter.broker.listener.name=PLAINTEXT
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL
sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512
ssl.keystore.type=PKCS12
ssl.keystore.password=secret
";
const LOGIN: &str =
    "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;";

/// Runs a shell command beside a new Kafka, whose brokers are started again when they end.
/// tests/clients/README.md lists the variables that the command gets.
pub(crate) fn run_command(cache: &Path, command: &str) -> anyhow::Result<()> {
    let stage = Stage::new()?;
    let folder = stage.folder("")?;
    let keytool = |arguments: &str| {
        let store = ["-keystore", "keys.p12", "-storepass", "secret"];
        run(Command::new("keytool").current_dir(&folder).args(arguments.split(' ')).args(store))
    };
    keytool("-genkeypair -keyalg EC -dname CN=localhost -ext san=ip:127.0.0.1,dns:localhost")?;
    keytool("-exportcert -rfc -file ca.pem")?;
    let address = |_| Ok(format!("127.0.0.1:{}", free_port()?));
    let secure: Vec<String> = (0..BROKERS).map(address).collect::<anyhow::Result<_>>()?;
    let adapt = |at: usize, config: String| {
        let listeners = format!("\nlisteners=SASL_SSL://{},", secure[at]);
        format!(
            "{}{SETTINGS}ssl.keystore.location={}\n\
             listener.name.sasl_ssl.scram-sha-256.{LOGIN}\n\
             listener.name.sasl_ssl.scram-sha-512.{LOGIN}\n",
            config.replace("\nlisteners=", &listeners),
            folder.join("keys.p12").display()
        )
    };
    let (mut stage, kafka) = start_on(stage, download(cache)?, QUICK_START, USERS, adapt)?;
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).env("KAFKA_SERVERS", &kafka.servers).env("KAFKA_JARS", &kafka.jars);
    shell.env("KAFKA_SCRAM_SERVERS", secure.join(",")).env("KAFKA_FOLDER", &folder);
    let mut shell = shell.spawn()?;
    while shell.try_wait()?.is_none() {
        for name in stage.take_ended() {
            eprintln!("{name} has ended, and is started again");
            let config = folder.join(name.replace("kafka", "server") + ".properties");
            stage.start(&name, &mut broker(&kafka.jars, QUICK_START, &config))?;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    anyhow::ensure!(shell.wait()?.success(), "'{command}' failed");
    Ok(())
}
