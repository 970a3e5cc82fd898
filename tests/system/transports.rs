//! Transports between client and broker: a Unix socket, and TLS.

use crate::cluster::{make_topic, spec, subscribe};
use std::path::Path;
use std::process::Command;
use weir_client::producer::{Options, Producer};
use weir_client::subscriber::Subscriber;
use weir_client::{Client, Record};
use weir_harness::{Cluster, PATIENCE, connections, program};
use weir_proto::v1;

/// Publishes ten records and reads them through a subscription.
async fn publish_and_read(client: &Client) {
    let producer = Producer::open(client, "t", Options::default()).await.unwrap();
    for at in 0..10u8 {
        let record = Record { value: Some(vec![at].into()), ..Default::default() };
        producer.send(record).await.unwrap().await.unwrap();
    }
    let mut subscriber = Subscriber::open(client, "s", Default::default()).await.unwrap();
    for at in 0..10u8 {
        let delivered = subscriber.next().await.unwrap().unwrap();
        assert_eq!(delivered.message.record.value.as_deref(), Some(&[at][..]));
        delivered.ack();
    }
    subscriber.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_on_the_same_machine_is_reached_by_its_socket_also_after_it_was_killed() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("weir.sock");
    let server = format!("unix:{}", socket.display());
    let serve = Cluster::builder().arg("--socket").arg(&socket);
    for round in 0..2 {
        let served = serve.clone().start();
        let client = Client::new(&server).unwrap();
        let cluster = client.connect(PATIENCE).await.unwrap();
        if round == 0 {
            make_topic(&client, "t", 2, 1).await;
            subscribe(&client, "s", spec("t", v1::SubscriptionMode::Shared)).await.unwrap();
        }
        publish_and_read(&client).await;
        let address = cluster.metadata.brokers[0].client_address.parse().unwrap();
        assert_eq!(connections(address), 0, "it went over TCP");
        let listed =
            Command::new(program()).args(["--server", &server, "topic", "list"]).output().unwrap();
        assert!(String::from_utf8_lossy(&listed.stdout).contains("default/t"), "{listed:?}");
        let (_, twin) = Cluster::builder().arg("--socket").arg(&socket).refused();
        assert!(twin.contains("cannot listen on") && twin.contains("weir.sock"), "{twin}");
        drop(served); // killed: the socket's file stays
        assert!(socket.exists());
    }
}

/// Serves metadata with one topic, which is enough to show that the client uses TLS.
struct Knows;

#[tonic::async_trait]
impl v1::metadata_server::Metadata for Knows {
    async fn get(
        &self,
        _: tonic::Request<v1::GetMetadataRequest>,
    ) -> Result<tonic::Response<v1::GetMetadataResponse>, tonic::Status> {
        let topic = v1::Topic {
            name: "default/behind-tls".into(),
            spec: Some(Default::default()),
            ..Default::default()
        };
        let brokers = vec![v1::Broker { id: 1, name: "b".into(), ..Default::default() }];
        Ok(tonic::Response::new(v1::GetMetadataResponse {
            topics: vec![topic],
            brokers,
            ..Default::default()
        }))
    }

    async fn describe(
        &self,
        _: tonic::Request<v1::DescribeRequest>,
    ) -> Result<tonic::Response<v1::DescribeResponse>, tonic::Status> {
        Ok(tonic::Response::new(v1::DescribeResponse::default()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn https_speaks_tls_and_trusts_what_the_system_trusts() {
    use tonic::transport::{Identity, Server, ServerTlsConfig};
    let folder = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let authorities = folder.path().join("authorities.pem");
    std::fs::write(&authorities, made.cert.pem()).unwrap();
    let identity = Identity::from_pem(made.cert.pem(), made.signing_key.serialize_pem());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("https://localhost:{}", listener.local_addr().unwrap().port());
    let serving = Server::builder()
        .tls_config(ServerTlsConfig::new().identity(identity))
        .unwrap()
        .add_service(v1::metadata_server::MetadataServer::new(Knows))
        .serve_with_incoming(tokio_stream::wrappers::TcpListenerStream::new(listener));
    tokio::spawn(serving);
    let list = |trusted: &Path| {
        let mut command = Command::new(program());
        command.args(["--server", &server, "topic", "list"]).env("SSL_CERT_FILE", trusted);
        tokio::task::spawn_blocking(move || command.output().unwrap())
    };
    let trusted = list(&authorities).await.unwrap();
    assert!(String::from_utf8_lossy(&trusted.stdout).contains("behind-tls"), "{trusted:?}");
    let others = list(&folder.path().join("none.pem")).await.unwrap();
    assert!(!others.status.success(), "an unknown authority was trusted: {others:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_publishes_to_more_partitions_than_a_connection_has_streams() {
    let (cluster, client) = crate::cluster::launch(Cluster::builder());
    crate::cluster::make_topic(&client, "t", 1_100, 1).await;
    // 1,000 records to each partition in turn
    crate::cluster::weir(
        &cluster,
        &["bench", "produce", "--topic=t", "--records=1100000", "--size=16"],
    );

    let partitions = client.describe(&["t".to_owned()]).await.unwrap();
    assert_eq!(partitions.iter().filter(|partition| partition.high_watermark > 0).count(), 1_100);
}
