//! The call with which brokers exchange their reports about an accepted loss of data.

use crate::dial::endpoint;
use crate::formation::Formation;
use crate::generated::data_loss_client::DataLossClient;
use crate::generated::data_loss_server::{DataLoss, DataLossServer};
use crate::generated::{GetReportRequest, GetReportResponse};
use crate::service::Caller;
use prost::Message as _;
use std::sync::Arc;
use std::time::Duration;
use tonic::service::Routes;
use tonic::{Code, Request, Response};
use weir_core::recovery::data_loss::{BrokerReport, Inventory};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::Budget;
use weir_engine::metrics::Metrics;
use weir_rpc::api::RpcResult;
use weir_rpc::call_layer::CallLayer;
use weir_rpc::status::{self, OrStatus as _};

/// A report may contain a plan, which has the whole metadata and a row for each partition.
const REPORT_BYTES_MAX: usize = 256 << 20;
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves the report of this broker.
pub struct DataLossService {
    /// Identity of this broker.
    pub formation: Arc<Formation>,
    /// Has the audit log.
    pub metrics: Arc<Metrics>,
    /// Returns the present report for the caller with a name.
    pub report: Reporter,
}

type Reporter = Box<dyn Fn(String) -> Result<BrokerReport, Error> + Send + Sync>;

impl DataLossService {
    /// Adds its call to the routes of the peer port.
    pub fn add_to(self, routes: Routes, budget: &Budget) -> Routes {
        let metrics = self.metrics.clone();
        let service = CallLayer::new(DataLossServer::new(self), &metrics, &budget.peer_requests());
        routes.add_service(service.described_by(include_bytes!("gen/descriptor.bin")))
    }
}

#[weir_rpc::async_service]
impl DataLoss for DataLossService {
    async fn get_report(&self, request: Request<GetReportRequest>) -> RpcResult<GetReportResponse> {
        let caller = Caller::of(&request)?;
        let GetReportRequest { cluster_id, name } = request.into_inner();
        caller.check_name(&self.metrics, &name).or_status()?;

        let identity = self.formation.identity();
        if identity.active && identity.cluster_id != cluster_id {
            let text = "this broker belongs to another cluster";
            return Err(status::of(Error::new(ErrorKind::NotAPeer, text)));
        }
        let report = (self.report)(name).or_status()?.encode_to_vec().into();
        Ok(Response::new(GetReportResponse { report }))
    }
}

/// Asks the broker with a name for its report.
pub async fn ask(own: &Formation, name: &str, address: &str) -> anyhow::Result<BrokerReport> {
    let call = async {
        let connector = own.dialer.connector(Some(name));
        let channel = endpoint(address)?.connect_with_connector(connector).await?;
        let mut client = DataLossClient::new(channel).max_decoding_message_size(REPORT_BYTES_MAX);
        let request =
            GetReportRequest { cluster_id: own.identity().cluster_id, name: own.me.name.clone() };
        anyhow::Ok(client.get_report(request).await)
    };

    let report = match tokio::time::timeout(REPORT_TIMEOUT, call).await?? {
        Ok(response) => BrokerReport::decode(response.into_inner().report)?,
        // A broker of an earlier version must be stopped like any other.
        Err(status) if status.code() == Code::Unimplemented => {
            let inventory = Inventory { is_running: true, ..Default::default() };
            BrokerReport { name: name.to_owned(), inventory, ..Default::default() }
        }
        Err(status) => return Err(status.into()),
    };
    anyhow::ensure!(report.name == name, "{} answers at {address}", report.name);
    Ok(report)
}
