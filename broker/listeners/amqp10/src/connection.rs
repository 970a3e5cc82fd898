//! A connection. Its frames are handled one after the other. A transfer or a disposition does not
//! wait for its effect; what ends a link, a drain or a transaction waits for the earlier ones.

use crate::client::{Client, Shared};
use crate::codec::{Frame, codes};
use crate::errors::{FORCED, Fault, ILLEGAL_STATE, LIMIT_EXCEEDED, NOT_IMPLEMENTED, Result};
use crate::handshake::{self, CHANNEL_MAX, End, Input, ended, send};
use crate::session::Session;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use weir_engine::error::Error;
use weir_net::Passed;
use weir_queues::{FRAME_MAX, LINGER, Leaving, OPEN_WITHIN, Output, record_refusal};

struct Connection {
    client: Client,
    sessions: BTreeMap<u16, Session>,
}

/// Serves a connection until it ends.
pub(crate) async fn serve(server: &Shared, Passed { stream, beginning, connection, stop }: Passed) {
    let broker = server.gateway.broker();
    let (from, to) = tokio::io::split(stream);
    let mut input = Input::new(from, broker.budget().client_streams.clone(), beginning);
    let output = Arc::new(Output::default());
    let talking = async {
        let opening = Box::pin(timeout(
            OPEN_WITHIN,
            handshake::open(server, &connection, &mut input, &output),
        ));
        let end = match stop.run_until_cancelled(opening).await {
            Some(Ok(Ok(client))) => {
                let _call = connection.calls.begin();
                Connection { client, sessions: BTreeMap::new() }.run(&mut input, &stop).await
            }
            Some(Ok(Err(end))) => end,
            Some(Err(_)) | None => End::Lost,
        };
        match &end {
            End::Asked => send(&output, codes::CLOSE, &[]),
            End::Refused(why) => send(&output, codes::CLOSE, &[why]),
            End::Lost | End::Told(_) => {}
        }
        if let End::Refused(why) | End::Told(why) = &end
            && why.condition != FORCED
        {
            let text = format!("closing an AMQP 1.0 connection: {}: {}", why.condition, why.text);
            record_refusal(broker, &connection, why.reason, text);
        }
        let _ = timeout(LINGER, futures::future::join(output.finish(), input.discard())).await;
    };
    output.write_during(to, talking).await;
}

impl Connection {
    /// Handles frames until the end, and then completes what the sessions have begun.
    async fn run(mut self, input: &mut Input, stop: &CancellationToken) -> End {
        let output = self.client.output.clone();
        let (logged_out, lost) =
            (self.client.common.logged_out(), self.client.common.ownership.lost());
        let end = tokio::select! {
            biased;
            () = stop.cancelled() => Error::stopping().into(),
            why = logged_out => why.into(),
            why = output.fault() => why.into(),
            why = lost => Fault { condition: LIMIT_EXCEEDED, ..why.into() }.into(),
            Err(end) = self.read(input) => end,
        };
        let how = match &end {
            End::Asked => Leaving::Asked,
            End::Refused(why) if why.condition == FORCED => Leaving::Stopping,
            _ => Leaving::Lost,
        };
        self.client.transactions.roll_back(|_| true);
        // its temporary queues are deleted together afterwards
        join_all(self.sessions.into_values().map(|session| session.close(None, how))).await;
        self.client.common.close().await;
        match (end, output.check()) {
            (End::Asked | End::Lost, Err(why)) => why.into(),
            (end, _) => end,
        }
    }

    async fn read(&mut self, input: &mut Input) -> Result<Infallible, End> {
        loop {
            while let Some(frame) = input.take(|bytes| Frame::decode(bytes, FRAME_MAX))? {
                match frame.code {
                    None => {}
                    Some(codes::CLOSE) => return Err(End::Asked),
                    Some(code) => self.handle(code, &frame).await?,
                }
            }
            if !self.client.output.room_for_answers().await {
                return Err(End::Lost);
            }
            let is_incomplete = Arc::strong_count(&self.client.incomplete) > 1;
            let holding = || self.sessions.values().filter_map(Session::holds_memory_since).min();
            input.fill(is_incomplete.then(holding).flatten()).await.map_err(ended)?;
            self.client.common.is_caught_up = false;
        }
    }

    async fn handle(&mut self, code: u64, frame: &Frame<'_>) -> Result {
        let Frame { channel, fields, .. } = frame;
        let client = &mut self.client;
        match (code, self.sessions.get_mut(channel)) {
            (codes::BEGIN, None) if *channel <= CHANNEL_MAX => {
                self.sessions.insert(*channel, Session::begin(client, *channel, fields)?);
                Ok(())
            }
            (codes::TRANSFER, Some(session)) => session.transfer(client, frame).await,
            (codes::DISPOSITION, Some(session)) => session.dispose(client, fields),
            (codes::FLOW, Some(session)) => session.flow(fields).await,
            (codes::ATTACH, Some(session)) => Box::pin(session.attach(client, fields)).await,
            (codes::DETACH, Some(session)) => Box::pin(session.detach(client, fields)).await,
            (codes::END, Some(_)) => {
                client.transactions.roll_back(|(of, _)| of == *channel);
                if let Some(session) = self.sessions.remove(channel) {
                    Box::pin(session.close(Some(&client.common), Leaving::Asked)).await;
                }
                client.output.check()?;
                client.output.push(None, |out| {
                    crate::codec::write_frame(*channel, codes::END, &[], &[], out)
                });
                Ok(())
            }
            (codes::OPEN..=codes::END, _) => Err(Fault::new(
                ILLEGAL_STATE,
                format!("the frame does not fit the state of channel {channel}"),
            )),
            _ => Err(Fault::new(NOT_IMPLEMENTED, "the performative is unknown")),
        }
    }
}
