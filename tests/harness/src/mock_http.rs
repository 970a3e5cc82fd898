//! An HTTP server on loopback whose responses come from a function.

use axum::body::Body;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use std::sync::{Arc, Mutex};
use tokio::task::JoinHandle;

pub type Request = axum::http::Request<Bytes>;
pub type Response = axum::response::Response;

/// Serves in the caller's runtime until it is dropped.
pub struct MockHttp {
    /// Such as `http://127.0.0.1:1234`.
    pub url: String,
    task: JoinHandle<()>,
}

impl MockHttp {
    pub async fn start(answer: impl FnMut(&Request) -> Response + Send + 'static) -> Self {
        let answer = Arc::new(Mutex::new(answer));
        let handler = move |request: axum::extract::Request| async move {
            let (head, body) = request.into_parts();
            match axum::body::to_bytes(body, usize::MAX).await {
                Ok(body) => answer.lock().unwrap()(&Request::from_parts(head, body)),
                Err(_) => response(400, ""),
            }
        };
        let router = axum::Router::new().fallback(handler);

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        Self { url, task: tokio::spawn(async { axum::serve(listener, router).await.unwrap() }) }
    }
}

impl Drop for MockHttp {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub fn response(status: u16, body: impl Into<Body>) -> Response {
    (axum::http::StatusCode::from_u16(status).unwrap(), body.into()).into_response()
}

pub fn header<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    request.headers().get(name)?.to_str().ok()
}
