//! A mock of Google Cloud Storage's XML API, with the bucket `backups`. The emulator
//! fake-gcs-server lacks that API's multipart uploads.

use crate::mock_http::{MockHttp, Request, Response, header, response};
use bytes::Bytes;
use std::collections::HashMap;

/// The token that may read and write.
pub const TOKEN: &str = "secret-of-a-writer";
pub const READ_ONLY_TOKEN: &str = "secret-of-a-reader";
/// Smallest size of every part but the last.
const PART_BYTES_MIN: usize = 5 << 20;

/// The contents of the store.
#[derive(Default)]
pub struct Gcs {
    /// The ETag and the bytes, by path.
    objects: HashMap<String, (String, Bytes)>,
    /// The parts by their numbers, for each id of an upload.
    uploads: HashMap<String, HashMap<String, Bytes>>,
}

impl Gcs {
    pub async fn start() -> MockHttp {
        let mut store = Self::default();
        MockHttp::start(move |request| store.answer(request)).await
    }

    pub fn answer(&mut self, request: &Request) -> Response {
        let is_read = request.method().is_safe();
        match header(request, "authorization").and_then(|value| value.strip_prefix("Bearer ")) {
            Some(TOKEN) => {}
            Some(READ_ONLY_TOKEN) if is_read => {}
            Some(READ_ONLY_TOKEN) => return error(403, "AccessDenied"),
            _ => return error(401, "AuthenticationRequired"),
        }
        if request.uri().path() == "/backups" {
            return self.list(&decode(parameter(request, "prefix").unwrap_or_default()));
        }
        if !request.uri().path().starts_with("/backups/") {
            return error(404, "NoSuchBucket");
        }

        match (request.method().as_str(), request.uri().query()) {
            _ if is_read => self.read(request),
            ("PUT", None) => self.put(request),
            ("DELETE", None) => match self.objects.remove(request.uri().path()) {
                Some(_) => response(204, ""),
                None => error(404, "NoSuchKey"),
            },
            _ => self.write(request),
        }
    }

    fn list(&self, prefix: &str) -> Response {
        let mut contents = String::new();
        for (path, (_, object)) in &self.objects {
            let key = decode(&path["/backups/".len()..]);
            if key.starts_with(prefix) {
                contents += &format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size>\
                     <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                    object.len()
                );
            }
        }
        response(200, format!("<ListBucketResult>{contents}</ListBucketResult>"))
    }

    fn put(&mut self, request: &Request) -> Response {
        let path = request.uri().path();
        let must_be_new = header(request, "x-goog-if-generation-match") == Some("0");
        if must_be_new && self.objects.contains_key(path) {
            return error(412, "PreconditionFailed");
        }

        let etag = fastrand::u64(..).to_string();
        self.objects.insert(path.into(), (etag.clone(), request.body().clone()));
        with_header(response(200, ""), "etag", &etag)
    }

    fn read(&self, request: &Request) -> Response {
        let Some((etag, object)) = self.objects.get(request.uri().path()) else {
            return error(404, "NoSuchKey");
        };
        if header(request, "if-match").is_some_and(|wanted| wanted != etag) {
            return error(412, "PreconditionFailed");
        }

        let found = match header(request, "range").and_then(|range| range.strip_prefix("bytes=")) {
            Some(range) => {
                let (first, last) = range.split_once('-').unwrap();
                let first = first.parse::<usize>().unwrap();
                if first >= object.len() {
                    return error(416, "InvalidRange");
                }

                let last = last.parse::<usize>().unwrap().min(object.len() - 1);
                let bytes = object.slice(first..=last);
                let content_range = format!("bytes {first}-{last}/{}", object.len());
                with_header(response(206, bytes), "content-range", &content_range)
            }
            None => response(200, object.clone()),
        };
        let found = with_header(found, "last-modified", "Thu, 01 Jan 2026 00:00:00 GMT");
        with_header(found, "etag", etag)
    }

    fn write(&mut self, request: &Request) -> Response {
        let Some(id) = parameter(request, "uploadId") else {
            let id = fastrand::u64(..).to_string();
            self.uploads.insert(id.clone(), HashMap::new());
            return response(200, format!("<Result><UploadId>{id}</UploadId></Result>"));
        };
        let Some(parts) = self.uploads.get_mut(id) else { return error(404, "NoSuchUpload") };
        if let Some(number) = parameter(request, "partNumber") {
            parts.insert(number.to_owned(), request.body().clone());
            return with_header(response(200, ""), "etag", number);
        }

        let parts = self.uploads.remove(id).unwrap();
        if request.method() == "DELETE" {
            return response(204, "");
        }

        let listed = str::from_utf8(request.body()).unwrap().split("<PartNumber>").skip(1);
        let listed = Vec::from_iter(listed.map(|rest| &parts[rest.split_once('<').unwrap().0][..]));
        if listed.iter().rev().skip(1).any(|part| part.len() < PART_BYTES_MIN) {
            return error(400, "EntityTooSmall");
        }
        self.objects.insert(request.uri().path().into(), (id.into(), listed.concat().into()));
        response(200, format!("<Result><ETag>{id}</ETag></Result>"))
    }
}

fn parameter<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    request.uri().query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// Reverses percent-encoding.
fn decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap());
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend(part[2..].bytes());
    }
    String::from_utf8(bytes).unwrap()
}

fn with_header(mut response: Response, name: &'static str, value: &str) -> Response {
    response.headers_mut().insert(name, value.parse().unwrap());
    response
}

fn error(status: u16, code: &str) -> Response {
    response(status, format!("<Error><Code>{code}</Code></Error>"))
}
