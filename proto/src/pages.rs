//! Reads all pages of an answer of the Metadata service and combines them into one response.

use crate::{limits::PAGE_TOKEN_BYTES_MAX, v1};
use tonic::Status;

/// Largest number of pages of one answer, which have up to 3 GiB in total. A broker that sends more
/// is faulty.
const PAGES_MAX: usize = 1_024;

/// Validates the token of the next page. Returns `None` after the last page.
fn next(asked_for: &str, next: String, pages: usize) -> Result<Option<String>, Status> {
    match next {
        next if next.is_empty() => Ok(None),
        next if next.len() > PAGE_TOKEN_BYTES_MAX => {
            let bytes = next.len();
            Err(Status::internal(format!(
                "the page token has {bytes} bytes, at most {PAGE_TOKEN_BYTES_MAX} are allowed"
            )))
        }
        next if next == asked_for || pages >= PAGES_MAX => Err(Status::internal(format!(
            "the answer does not end: page {pages} continues with '{next}'"
        ))),
        next => Ok(Some(next)),
    }
}

/// Requests all pages of `request` with `call` and combines them. The version of the result is that
/// of the first page.
///
/// # Errors
/// `ABORTED` if a later page has a lower version than the first; the request may then be repeated.
pub async fn metadata<F, R>(
    request: v1::GetMetadataRequest,
    call: F,
) -> Result<v1::GetMetadataResponse, Status>
where
    F: Fn(v1::GetMetadataRequest) -> R,
    R: Future<Output = Result<v1::GetMetadataResponse, Status>>,
{
    let mut whole = call(request.clone()).await?;
    let mut token = request.page_token.clone();
    let mut pages = 1;
    while let Some(page_token) = next(&token, std::mem::take(&mut whole.next_page_token), pages)? {
        let page =
            call(v1::GetMetadataRequest { page_token: page_token.clone(), ..request.clone() })
                .await?;
        if page.version < whole.version || page.cluster_id != whole.cluster_id {
            return Err(Status::aborted(
                "the broker of the next page is behind the broker of the first page; retry",
            ));
        }
        (token, pages) = (page_token, pages + 1);
        whole.next_page_token = page.next_page_token;
        whole.topics.extend(page.topics);
        let mut subscriptions = page.subscriptions.into_iter().peekable();
        if let Some(last) = whole.subscriptions.last_mut()
            && let Some(more) = subscriptions.next_if(|s| s.id == last.id && s.name == last.name)
        {
            last.topics.extend(more.topics);
        }
        whole.subscriptions.extend(subscriptions);
    }
    Ok(whole)
}

/// Requests all pages of `request` with `call` and combines them.
///
/// # Errors
/// `ABORTED` if another broker answers for a later page.
pub async fn describe<F, R>(
    request: v1::DescribeRequest,
    call: F,
) -> Result<v1::DescribeResponse, Status>
where
    F: Fn(v1::DescribeRequest) -> R,
    R: Future<Output = Result<v1::DescribeResponse, Status>>,
{
    let mut whole = call(request.clone()).await?;
    let mut token = request.page_token.clone();
    let mut pages = 1;
    while let Some(page_token) = next(&token, std::mem::take(&mut whole.next_page_token), pages)? {
        let page =
            call(v1::DescribeRequest { page_token: page_token.clone(), ..request.clone() }).await?;
        if page.broker != whole.broker {
            return Err(Status::aborted("another broker answered for the next page; retry"));
        }
        (token, pages) = (page_token, pages + 1);
        whole.next_page_token = page.next_page_token;
        whole.healthy_digest =
            whole.healthy_digest.map(|sum| sum.wrapping_add(page.healthy_digest.unwrap_or(0)));
        let mut partitions = page.partitions.into_iter().peekable();
        if let Some(last) = whole.partitions.last_mut()
            && let Some(more) = partitions.next_if(|p| p.group == last.group)
        {
            last.subscriptions.extend(more.subscriptions);
        }
        whole.partitions.extend(partitions);
    }
    Ok(whole)
}

/// Reads all pages of the queue policies.
pub async fn queue_policies<E, Page>(
    page: impl Fn(v1::ListQueuePoliciesRequest) -> Page,
) -> Result<Vec<v1::QueuePolicy>, E>
where
    Page: Future<Output = Result<v1::ListQueuePoliciesResponse, E>>,
{
    let mut all = Vec::new();
    let mut page_token = String::new();
    loop {
        let response = page(v1::ListQueuePoliciesRequest { page_token }).await?;
        all.extend(response.policies);
        page_token = response.next_page_token;
        if page_token.is_empty() {
            return Ok(all);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_is_too_long_is_not_sent_back() {
        let token = |bytes: usize| next("", "x".repeat(bytes), 1);
        assert!(token(PAGE_TOKEN_BYTES_MAX).is_ok());
        let refused = token(3 << 20).unwrap_err();
        assert!(refused.message().contains("3145728 bytes, at most 1200"), "{}", refused.message());
    }
}
