//! The stream of `PublishMessages`.

use crate::GrpcContext;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use std::pin::pin;
use std::time::Duration;
use tonic::{Request, Status, Streaming};
use weir_engine::error::{Error, ErrorKind};
use weir_gateway::Pipeline;
use weir_proto::v1;
use weir_rpc::names::Names;
use weir_rpc::response::{self, EncodedResponse};
use weir_rpc::status::OrStatus as _;

/// Time without a response after which a stream gets an empty one, so that its client can tell a
/// frozen broker from one that waits.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);

type Requests = Streaming<v1::PublishMessagesRequest>;

struct Call {
    pipeline: Pipeline,
    requests: Requests,
    /// The last route that the client was sent.
    route: Option<v1::PublishRoute>,
    /// How the stream ends once the submitted requests are answered.
    end: Option<Result<(), Status>>,
}

impl GrpcContext {
    pub(crate) async fn open_pipeline(
        &self,
        request: Request<Requests>,
    ) -> Result<impl Stream<Item = Result<EncodedResponse, Status>> + use<>, Status> {
        let session = self.session(&request);
        let memory = self.budget().outcomes(self.connection(&request));
        let mut requests = request.into_inner();
        let first = requests.message().await?;
        let opened = async {
            let v1::PublishOpen { topic, publisher } = open_of(first)?;
            self.gateway
                .pipeline(&session, Names(&session.namespace).full(&topic)?, publisher)
                .await
        };
        let count = |error: &Error| self.metrics().requests.count_publish(Some(error));
        let pipeline = opened.await.inspect_err(count).or_status()?;

        let route = pipeline.route();
        let first = v1::PublishMessagesResponse { route, ..Default::default() };
        let call = Box::new(Call { pipeline, requests, route, end: None });
        let later = futures::stream::try_unfold(call, |mut call| async {
            Ok(call.next().await?.map(|response| (response, call)))
        });
        Ok(futures::stream::iter([Ok(first)]).chain(later).and_then(move |next| {
            let memory = memory.clone();
            async move {
                Ok(EncodedResponse::new(&next, memory.take(response::wire_bytes(&next)).await))
            }
        }))
    }
}

fn open_of(first: Option<v1::PublishMessagesRequest>) -> Result<v1::PublishOpen, Error> {
    let open = first.filter(|first| first.messages.is_empty()).and_then(|first| first.open);
    let text = "the first request of a stream must have open, and no messages";
    open.ok_or_else(|| Error::new(ErrorKind::InvalidMessages, text))
}

impl Call {
    /// Submits requests until a response is due.
    async fn next(&mut self) -> Result<Option<v1::PublishMessagesResponse>, Status> {
        let mut heartbeat = pin!(tokio::time::sleep(HEARTBEAT));
        let mut response = loop {
            if let Some(end) = self.end.take_if(|_| self.pipeline.is_idle()) {
                return end.map(|()| None);
            }
            let may_read = self.end.is_none() && self.pipeline.has_room();
            tokio::select! {
                biased;
                response = self.pipeline.next() => break response.or_status()?,
                request = self.requests.message(), if may_read => self.end = match request {
                    Ok(Some(request)) => self.pipeline.submit(request).or_status().err().map(Err),
                    end => Some(end.map(drop)),
                },
                () = &mut heartbeat => break v1::PublishMessagesResponse::default(),
            }
        };

        response.route = self.pipeline.route().filter(|now| self.route.replace(*now) != Some(*now));
        Ok(Some(response))
    }
}
