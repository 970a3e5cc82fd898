//! Single requests of Kafka's protocol, without retries.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use weir_harness::PATIENCE;
use weir_kafka::codec::{Header, Request, decode_response, encode_request};

pub(crate) async fn call<R: Request>(address: &str, version: i16, request: R) -> R::Response {
    let header = Header { version, correlation_id: 1, client_id: "test".into() };
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&encode_request(&header, &request).to_vec()).await.unwrap();

    let length = timeout(PATIENCE, stream.read_u32()).await.unwrap().unwrap();
    let mut frame = vec![0; length as usize];
    stream.read_exact(&mut frame).await.unwrap();
    decode_response::<R>(version, frame.into()).unwrap().1
}
