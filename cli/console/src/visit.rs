//! What a page gets: the state of the console, and the request of a browser that has signed in.

use crate::address::Address;
use crate::failure::Failure;
use crate::guard::Access;
use crate::monitor::{Latest, Monitor, View};
use crate::notices::{Notice, Notices};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use weir_admin::messages::{self, Direction, Limits, Query, Schemas};
use weir_client::Client;

/// Number of pages that read messages at one time. Each holds up to 16 MiB of them.
const READS_MAX: usize = 4;
pub(crate) const TAILS_MAX: usize = 16;
/// Time after which the browser is told that a change continues.
const CHANGE_WAIT: Duration = Duration::from_secs(5);

pub(crate) struct Console {
    pub(crate) client: Client,
    pub(crate) access: Access,
    pub(crate) schemas: Schemas,
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) notices: Notices,
    pub(crate) tails: Arc<Semaphore>,
    reads: Semaphore,
}

impl Console {
    pub(crate) fn new(client: Client, access: Access, schemas: Schemas) -> Self {
        Self {
            monitor: Monitor::new(client.clone()),
            client,
            access,
            schemas,
            notices: Notices::default(),
            tails: Arc::new(Semaphore::new(TAILS_MAX)),
            reads: Semaphore::new(READS_MAX),
        }
    }
}

pub(crate) struct Visit {
    pub(crate) console: Arc<Console>,
    /// Without the number of the notice, which links must not carry on.
    pub(crate) address: Address,
    pub(crate) latest: Latest,
    pub(crate) notice: Option<Notice>,
}

impl Visit {
    pub(crate) async fn new(console: Arc<Console>, address: Address) -> Self {
        // The notice is read first: once it is final, the latest view shows its change.
        let notice = address.get("notice").parse().ok().and_then(|n| console.notices.get(n));
        let mut latest = console.monitor.latest().await;
        if latest.error.is_none() && lacks_object(&console.client, &latest.view, &address) {
            console.monitor.renew().await;
            latest = console.monitor.latest().await;
        }
        Self { address: address.without(&["notice"]), console, latest, notice }
    }

    pub(crate) fn view(&self) -> &View {
        &self.latest.view
    }

    pub(crate) fn client(&self) -> &Client {
        &self.console.client
    }

    pub(crate) fn schemas(&self) -> &Schemas {
        &self.console.schemas
    }

    pub(crate) fn allows_changes(&self) -> bool {
        self.console.access.allows_changes
    }

    /// Returns the full name in the parameter `topic`, `subscription`, `exchange` or `group`.
    pub(crate) fn name(&self, kind: &str) -> Result<String, Failure> {
        Ok(self.client().full_name(self.address.required(kind)?))
    }

    /// Reads a page of messages, and loads their schemas.
    pub(crate) async fn read(
        &self,
        query: &Query,
        direction: Direction,
        limits: Limits,
    ) -> Result<messages::Page, Failure> {
        let _permit = self.console.reads.acquire().await;
        let page = messages::page(self.client(), query, direction, limits).await?;
        self.schemas().load(&page.messages).await;
        Ok(page)
    }

    /// Makes a change, which continues if the browser leaves. Returns `then` with its notice.
    pub(crate) async fn change(
        &self,
        running: &str,
        work: impl Future<Output = Result<String, String>> + Send + 'static,
        then: &Address,
    ) -> Address {
        let console = self.console.clone();
        let number = console.notices.add(Notice::Running(running.to_owned()));
        let task = tokio::spawn(async move {
            let notice = work.await.map_or_else(Notice::Failed, Notice::Done);
            console.monitor.renew().await;
            console.notices.replace(number, notice);
        });
        let _ = tokio::time::timeout(CHANGE_WAIT, task).await;
        then.with("notice", number)
    }
}

/// Returns true if an address names an object that may have been created since the survey.
fn lacks_object(client: &Client, view: &View, address: &Address) -> bool {
    let metadata = &view.survey.metadata;
    address.parameters().any(|(kind, name)| {
        let name = client.full_name(name);
        match kind {
            "topic" => metadata.topics.iter().all(|own| own.name != name),
            "subscription" => metadata.subscriptions.iter().all(|own| own.name != name),
            _ => false,
        }
    })
}
