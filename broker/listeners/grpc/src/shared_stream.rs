//! The leader's end of a [`weir_rpc::shared_stream`]. Each call is authorized, charged and refused
//! as if it had arrived alone.

use crate::GrpcContext;
use crate::publisher::publication;
use axum::extract::Request;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::{Status, Streaming};
use weir_engine::error::Error;
use weir_engine::memory::CallerKey;
use weir_proto::v1::{self, publish_ack::Outcome};
use weir_rpc::shared_stream::{self, SharedCall};
use weir_rpc::{forwarded, status};

/// Memory of a call in progress beside its request, in bytes.
const CALL_STATE_BYTES: usize = 4 << 10;

impl GrpcContext {
    pub(crate) fn serve_shared(
        self,
        request: Request,
    ) -> BoxFuture<'static, Result<axum::http::Response<Body>, Infallible>> {
        let answer = move |calls| self.clone().answer_shared(calls);
        Box::pin(async move { Ok(shared_stream::serve(request.map(Body::new), answer).await) })
    }

    fn answer_shared(
        self,
        calls: tonic::Request<Streaming<SharedCall>>,
    ) -> BoxStream<'static, Result<v1::PublishAck, Status>> {
        let sender = self.session(&calls).via.unwrap_or_default();
        let open = self.connection(&calls).calls.begin();
        // bounded by the sender, which holds memory for each unanswered call
        let (acks, mut unsent) = mpsc::unbounded_channel();

        // a task, because a call that nobody polls would keep its place in the queue of a partition
        tokio::spawn(async move {
            let answer = |call: SharedCall| async {
                let _ = acks.send(Ok(self.acknowledge_shared(&sender, call).await));
                Ok::<(), Status>(())
            };
            tokio::select! {
                _ = calls.into_inner().try_for_each_concurrent(None, answer) => {}
                () = acks.closed() => {}
            }
            drop(open);
        });
        futures::stream::poll_fn(move |cx| unsent.poll_recv(cx)).boxed()
    }

    async fn acknowledge_shared(&self, sender: &Arc<str>, call: SharedCall) -> v1::PublishAck {
        let id = call.id;
        let outcome = match self.publish_shared(sender, call).await {
            Ok(offset) => offset.map(Outcome::BaseOffset),
            Err(error) => {
                self.metrics().rejected.with_label_values(&[error.kind.reason()]).inc();
                Some(Outcome::Error(status::on_stream(error)))
            }
        };
        v1::PublishAck { id, outcome }
    }

    /// Returns the first offset, or `None` if the call's client would have to wait for memory.
    async fn publish_shared(
        &self,
        sender: &Arc<str>,
        call: SharedCall,
    ) -> Result<Option<u64>, Error> {
        let session = forwarded::decode(&call.session, |_| Ok(sender.clone()))?;
        let bytes = CALL_STATE_BYTES + call.memory_bytes();
        let pool = &self.budget().forwarded_requests;
        let Ok(_memory) = pool.take_for(CallerKey::of(&session), bytes) else { return Ok(None) };

        let request = publication(&session, call.request)?;
        let results = self.gateway.publish(&session, request).await?;
        results.into_iter().next().map(|first| Ok(first?.offset)).transpose()
    }
}
