//! Restores a full backup while it is written, so that it needs no space on a disk.

use super::{RestoreOptions, restore_from};
use crate::format::Sink;
use crate::{Location, SharedObserver, Summary};
use std::io;
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe::Sender;
use weir_client::Client;

/// The input of a restore.
pub struct Pipe(Sender);

impl Sink for Pipe {
    async fn append(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        match self.0.write_all(&bytes).await {
            // The restore is ending, and knows the reason.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::future::pending().await,
            written => written,
        }
    }
}

/// Restores the backup that `write` produces from `origin`, as [`restore`](super::restore) does.
pub async fn restore_generated<W: Future<Output = anyhow::Result<()>>>(
    client: &Client,
    origin: &Location,
    write: impl FnOnce(Pipe) -> W,
    options: &RestoreOptions,
    observer: SharedObserver,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<Summary> {
    let (reader, writer) = io::pipe()?;
    let pipe = Pipe(Sender::from_owned_fd(writer.into())?);
    let origin = std::slice::from_ref(origin);
    let mut restore = Box::pin(restore_from(client, origin, Some(reader), options, observer, stop));

    let error = tokio::select! {
        restored = &mut restore => return restored,
        Err(error) = write(pipe) => error,
    };
    // The restore finds its input cut, and deletes what it has staged.
    restore.await.map_err(|_| error)
}
