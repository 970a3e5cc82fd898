//! Calls `Publish` with prepared HTTP/2 frames. A gRPC library needs about as much processor time
//! for a call as a broker, so it could not load brokers that share its machine.

use crate::load::block_on;
use anyhow::{bail, ensure};
use std::io::{BufReader, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// POST and http, then the path, the authority and the content type, which enter HPACK's table.
const FIRST_HEADERS: &[u8] =
    b"\x83\x86\x44\x1a/weir.v1.Publisher/Publish\x41\x04weir\x5f\x10application/grpc";
const INDEXED_HEADERS: &[u8] = b"\x83\x86\xc0\xbf\xbe";

/// A connection with one small call at a time, which therefore needs no flow control.
pub(super) struct Connection {
    socket: BufReader<TcpStream>,
    unsent: Vec<u8>,
    next_stream: u32,
}

impl Connection {
    pub(super) fn open(source: IpAddr, server: SocketAddr) -> anyhow::Result<Self> {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind((source, 0).into())?;
        let socket = block_on(async { Ok(socket.connect(server).await?.into_std()?) })?;
        socket.set_nonblocking(false)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(weir_harness::PATIENCE))?;

        let unsent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        let mut connection = Self { socket: BufReader::new(socket), unsent, next_stream: 1 };
        connection.add_frame(SETTINGS, 0, 0, &[]);
        connection.add_frame(WINDOW_UPDATE, 0, 0, &(1u32 << 30).to_be_bytes());
        Ok(connection)
    }

    /// Sends an encoded `PublishRequest`, and waits for its response.
    pub(super) fn publish(&mut self, request: &[u8]) -> anyhow::Result<()> {
        let stream = self.next_stream;
        self.next_stream += 2;

        let headers = if stream == 1 { FIRST_HEADERS } else { INDEXED_HEADERS };
        let body = [&[0][..], &(request.len() as u32).to_be_bytes(), request].concat();
        self.add_frame(HEADERS, END_HEADERS, stream, headers);
        self.add_frame(DATA, END_STREAM, stream, &body);
        self.socket.get_mut().write_all(&self.unsent)?;
        self.unsent.clear();

        ensure!(self.read_response()?, "a publish was refused");
        Ok(())
    }

    /// Returns true if the call has a response, which only a successful one has.
    fn read_response(&mut self) -> anyhow::Result<bool> {
        let mut has_response = false;
        loop {
            let mut head = [0; 9];
            self.socket.read_exact(&mut head)?;
            let [high, middle, low, kind, flags, ..] = head;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.socket.read_exact(&mut payload)?;

            match kind {
                DATA => has_response = true,
                HEADERS if flags & END_STREAM != 0 => return Ok(has_response),
                SETTINGS if flags != ACK => self.add_frame(SETTINGS, ACK, 0, &[]),
                PING => self.add_frame(PING, ACK, 0, &payload),
                RST_STREAM | GOAWAY => bail!("the broker has ended the call: {payload:?}"),
                _ => {}
            }
        }
    }

    fn add_frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.unsent.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
        self.unsent.extend_from_slice(&[kind, flags]);
        self.unsent.extend_from_slice(&stream.to_be_bytes());
        self.unsent.extend_from_slice(payload);
    }
}
