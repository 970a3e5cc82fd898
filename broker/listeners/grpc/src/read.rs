//! The stream of `Read`.

use crate::GrpcContext;
use crate::pipeline::HEARTBEAT;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use tonic::{Request, Status};
use weir_engine::error::Error;
use weir_engine::memory::budget::Answers;
use weir_gateway::{LogRecord, ReadFrom, ReadScope, Reader, Records};
use weir_proto::v1::{self, read_request::Start};
use weir_rpc::names::Names;
use weir_rpc::response::{self, EncodedResponse};
use weir_rpc::status;

struct Call {
    reader: Reader,
    answers: Answers,
}

impl GrpcContext {
    pub(crate) async fn open_reader(
        &self,
        request: Request<v1::ReadRequest>,
    ) -> Result<impl Stream<Item = Result<EncodedResponse, Status>> + use<>, Error> {
        let session = self.reader_session(&request);
        let answers = self.answers(&request);
        let v1::ReadRequest { topic, partition, start, follow } = request.into_inner();
        let topic = Names(&session.namespace).any(&topic)?;
        let from = match start {
            None | Some(Start::Latest(false)) => ReadFrom::Earliest,
            Some(Start::Latest(true)) => ReadFrom::Latest,
            Some(Start::TimeMs(time_ms)) => ReadFrom::Time(time_ms),
            Some(Start::Offset(offset)) => ReadFrom::Offset(offset),
            Some(Start::Position(position)) => ReadFrom::Position(position.parse()?),
        };

        let scope = ReadScope { partition, stops_at_end: !follow };
        let reader = self.gateway.read_within(&session, &topic, from, scope, &answers).await?;
        let call = Box::new(Call { reader, answers });
        let first = call.empty_response();
        let first =
            EncodedResponse::new(&first, call.answers.take(response::wire_bytes(&first)).await);

        let later = futures::stream::try_unfold(call, |mut call| async {
            Ok(call.next().await?.map(|response| (response, call)))
        });
        Ok(futures::stream::iter([Ok::<_, Error>(first)]).chain(later).map_err(status::of))
    }
}

impl Call {
    fn empty_response(&self) -> v1::ReadResponse {
        v1::ReadResponse { messages: Vec::new(), position: self.reader.position().to_string() }
    }

    async fn next(&mut self) -> Result<Option<EncodedResponse>, Error> {
        loop {
            if let Ok(next) = tokio::time::timeout(HEARTBEAT, self.reader.next_within()).await {
                return Ok(next?.map(|records| self.encode(records)));
            }

            // It must not wait, because the reader's own records may hold the memory.
            let heartbeat = self.empty_response();
            if let Some(held) = self.answers.try_take(response::wire_bytes(&heartbeat)) {
                return Ok(Some(EncodedResponse::new(&heartbeat, held)));
            }
        }
    }

    fn encode(&self, Records { partition, records, held, .. }: Records) -> EncodedResponse {
        let message = |LogRecord { offset, append_time_ms, record }| v1::ReceivedMessage {
            partition,
            offset,
            append_time_ms,
            topic_id: self.reader.position().topic_id,
            message: Some(record.into()),
            ..Default::default()
        };
        let messages = records.into_iter().map(message).collect();
        EncodedResponse::new(&v1::ReadResponse { messages, ..self.empty_response() }, held)
    }
}
