//! Lists and descriptions of transactions, and what operators do about them.

use super::call::repeat;
use crate::{Client, Error};
use std::time::Duration;
use weir_proto::v1;

/// Time within which a call must succeed, including its repetitions.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

fn named(name: &str, id: &str) -> v1::TransactionRequest {
    v1::TransactionRequest { name: name.to_owned(), id: id.to_owned() }
}

impl Client {
    /// Returns the transactions of the caller's namespace that have not ended, by name. With `all`
    /// it also returns idle producers and decided half messages.
    pub async fn transactions(&self, all: bool) -> Result<Vec<v1::TransactionStatus>, Error> {
        self.list_transactions(v1::ListTransactionsRequest { all, ..Default::default() }).await
    }

    /// As [`Self::transactions`], with those of other namespaces that the caller may describe.
    /// Brokers before 0.3.0 leave these out.
    pub async fn transactions_of_all_namespaces(
        &self,
        all: bool,
    ) -> Result<Vec<v1::TransactionStatus>, Error> {
        let request =
            v1::ListTransactionsRequest { all, all_namespaces: true, ..Default::default() };
        self.list_transactions(request).await
    }

    async fn list_transactions(
        &self,
        mut request: v1::ListTransactionsRequest,
    ) -> Result<Vec<v1::TransactionStatus>, Error> {
        let mut transactions = Vec::new();
        loop {
            let page = repeat(self, ANSWER_WITHIN, &request, |mut at, request| async move {
                at.list_transactions(request).await
            });
            let page = page.await?;
            transactions.extend(page.transactions);
            if page.next_page_token.is_empty() {
                return Ok(transactions);
            }
            request.page_token = page.next_page_token;
        }
    }

    /// Describes the half message `id` of the producer group `name`. With an empty `id` it
    /// describes the last transaction of the transactional id `name`.
    pub async fn transaction(&self, name: &str, id: &str) -> Result<v1::TransactionStatus, Error> {
        let request = named(name, id);
        let status = repeat(self, ANSWER_WITHIN, &request, |mut at, request| async move {
            at.get_transaction(request).await
        });
        Ok(status.await?)
    }

    /// Aborts the open transaction of a Kafka producer, as its timeout would.
    pub async fn abort_transaction(&self, transactional_id: &str) -> Result<(), Error> {
        let request = named(transactional_id, "");
        repeat(self, ANSWER_WITHIN, &request, |mut at, request| async move {
            at.abort_transaction(request).await
        })
        .await?;
        Ok(())
    }

    /// Starts the checks of a parked half message again.
    pub async fn resume_transaction(&self, group: &str, id: &str) -> Result<(), Error> {
        let request = named(group, id);
        repeat(self, ANSWER_WITHIN, &request, |mut at, request| async move {
            at.resume_transaction(request).await
        })
        .await?;
        Ok(())
    }
}
