//! An API server in memory. It stores objects by path, records requests, and can simulate stale
//! reads and the end of the operator.

use http::{Method, Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};

/// Objects by path.
pub(crate) type Objects = BTreeMap<String, Value>;

/// Number of old views that stale reads can use.
const VIEWS_MAX: usize = 6;

#[derive(Default)]
struct State {
    objects: Objects,
    version: u64,
    /// writes that changed something, including those to the brokers
    changes: usize,
    /// method and path of all requests except those for events
    requests: Vec<(Method, String)>,
    /// reason and note of all events
    events: Vec<(String, String)>,
    /// number of the change after which the operator ends: this change and all later requests get
    /// no response
    ends_at: Option<usize>,
    ended: bool,
    /// objects after earlier reconciliations, newest first, for stale reads
    views: VecDeque<Objects>,
    behind: usize,
    /// change to make when this path is read next
    when_read: Option<(String, Change)>,
    /// changes of objects below this path are refused with this code
    refuses: Option<(String, u16)>,
    /// the object at this path is invalid if it is applied whole
    invalid: Option<String>,
    /// all requests below this path are refused with this code
    refuses_all: Option<(String, u16)>,
    /// the next event of the watch of each collection
    announced: BTreeMap<String, Value>,
}

type Change = Box<dyn FnOnce(&mut Objects) + Send>;

/// The server, shared by a client and a test.
#[derive(Clone, Default)]
pub(crate) struct Server(Arc<Mutex<State>>);

fn merge(into: &mut Value, from: &Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                if value.is_null() {
                    into.remove(key);
                } else {
                    merge(into.entry(key.clone()).or_insert(Value::Null), value);
                }
            }
        }
        (into, from) => *into = from.clone(),
    }
}

fn answer(status: StatusCode, body: &Value) -> Response<Body> {
    Response::builder().status(status).body(Body::from(body.to_string().into_bytes())).unwrap()
}

fn refused(status: StatusCode, reason: &str) -> Response<Body> {
    let body = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": reason,
        "reason": reason,
        "code": status.as_u16()});
    answer(status, &body)
}

impl State {
    fn gone(&self) -> Response<Body> {
        refused(StatusCode::INTERNAL_SERVER_ERROR, "the operator ended here")
    }

    fn changed(&mut self) {
        self.changes += 1;
        self.ended |= self.ends_at == Some(self.changes);
    }

    fn handle(&mut self, method: &Method, path: &str, body: &[u8]) -> Response<Body> {
        if path.contains("/events") && *method != Method::GET {
            let text =
                |event: &Value, field: &str| event[field].as_str().unwrap_or_default().to_owned();
            let posted: Value = serde_json::from_slice(body).unwrap();
            self.events.push((text(&posted, "reason"), text(&posted, "note")));
            let event =
                json!({"metadata": {"name": "e"}, "reportingController": "", "eventTime": null});
            return answer(StatusCode::CREATED, &event);
        }
        self.requests.push((method.clone(), path.to_owned()));
        if self.ended {
            return self.gone();
        }
        if let Some((_, change)) =
            self.when_read.take_if(|(at, _)| *method == Method::GET && at == path)
        {
            change(&mut self.objects);
        }
        if let Some((below, code)) = &self.refuses
            && *method == Method::PATCH
            && path.starts_with(below)
        {
            return refused(StatusCode::from_u16(*code).unwrap(), "denied by a webhook");
        }
        let is_whole =
            || serde_json::from_slice::<Value>(body).is_ok_and(|at| at["kind"].is_string());
        if self.invalid.as_deref() == Some(path) && is_whole() {
            return refused(StatusCode::UNPROCESSABLE_ENTITY, "Invalid");
        }
        if let Some((_, code)) = self.refuses_all.as_ref().filter(|(at, _)| path.starts_with(at)) {
            let code = StatusCode::from_u16(*code).unwrap();
            return refused(code, code.canonical_reason().unwrap());
        }
        let answered = match *method {
            Method::GET => self.read(path),
            Method::POST => self.create(path, body),
            Method::PATCH => self.patch(path, body),
            Method::DELETE => self.delete(path, body),
            _ => refused(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed"),
        };
        if self.ended { self.gone() } else { answered }
    }

    fn read(&self, path: &str) -> Response<Body> {
        // the operator relies on current claims, which it lists without a cache
        let behind = if path.contains("/persistentvolumeclaims") { 0 } else { self.behind };
        let seen = behind.checked_sub(1).and_then(|at| self.views.get(at)).unwrap_or(&self.objects);
        if let Some(found) = seen.get(path) {
            return answer(StatusCode::OK, found);
        }
        // the last part of a collection's path is a plural; no object in these tests has such a
        // name
        if path.rsplit('/').next().is_some_and(|last| last.ends_with('s') && !last.contains('-')) {
            let within = format!("{path}/");
            let items: Vec<&Value> =
                seen.iter().filter(|(p, _)| p.starts_with(&within)).map(|(_, o)| o).collect();
            let list = json!({"kind": "List", "apiVersion": "v1", "items": items,
                "metadata": {"resourceVersion": "1"}});
            return answer(StatusCode::OK, &list);
        }
        refused(StatusCode::NOT_FOUND, "NotFound")
    }

    fn create(&mut self, collection: &str, body: &[u8]) -> Response<Body> {
        let object: Value = serde_json::from_slice(body).unwrap();
        let path = format!("{collection}/{}", object["metadata"]["name"].as_str().unwrap());
        if self.objects.contains_key(&path) {
            return refused(StatusCode::CONFLICT, "AlreadyExists");
        }
        self.patch(&path, body)
    }

    fn patch(&mut self, path: &str, body: &[u8]) -> Response<Body> {
        let (object, subresource) = match path.strip_suffix("/status") {
            Some(object) => (object, true),
            None => (path, false),
        };
        let patch: Value = serde_json::from_slice(body).unwrap();
        let fresh = !self.objects.contains_key(object);
        if fresh && (subresource || patch["kind"].is_null()) {
            return refused(StatusCode::NOT_FOUND, "NotFound");
        }
        let uid = format!("uid-{}", self.version + 1);
        let new = || json!({"metadata": {"uid": uid, "generation": 1, "resourceVersion": "0"}});
        let before = self.objects.get(object).cloned().unwrap_or_else(new);
        let expected = &patch["metadata"]["resourceVersion"];
        if expected.is_string() && *expected != before["metadata"]["resourceVersion"] {
            return refused(StatusCode::CONFLICT, "Conflict");
        }
        let mut after = before.clone();
        if let Value::Array(operations) = &patch {
            // a JSON patch that adds or removes a finalizer
            for operation in operations.iter().filter(|o| o["op"] != "test") {
                after["metadata"]["finalizers"] = match &operation["value"] {
                    Value::Null => json!([]),
                    Value::String(one) => json!([one]),
                    all => all.clone(),
                };
            }
        } else if subresource {
            after["status"] = patch["status"].clone();
        } else {
            merge(&mut after, &patch);
            if !fresh && after["spec"] != before["spec"] {
                after["metadata"]["generation"] =
                    json!(before["metadata"]["generation"].as_i64().unwrap_or(0) + 1);
            }
        }
        if fresh || after != before {
            self.version += 1;
            after["metadata"]["resourceVersion"] = json!(self.version.to_string());
            let meta = &after["metadata"];
            let over = meta["deletionTimestamp"].is_string() && meta["finalizers"] == json!([]);
            if over {
                self.objects.remove(object);
            } else {
                self.objects.insert(object.to_owned(), after.clone());
            }
            self.changed();
        }
        answer(if fresh { StatusCode::CREATED } else { StatusCode::OK }, &after)
    }

    fn delete(&mut self, path: &str, body: &[u8]) -> Response<Body> {
        let Some(found) = self.objects.get(path).cloned() else {
            return refused(StatusCode::NOT_FOUND, "NotFound");
        };
        let options: Value = serde_json::from_slice(body).unwrap_or_default();
        let (wanted, is) = (&options["preconditions"], &found["metadata"]);
        assert!(
            wanted["uid"].is_string() && wanted["resourceVersion"].is_string(),
            "{path} is deleted without preconditions"
        );
        if found["kind"] == "StatefulSet" {
            let claims = &found["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"];
            assert_eq!(options["propagationPolicy"], "Orphan", "its pods would be deleted");
            assert!(claims == "Retain" || wanted["resourceVersion"] != is["resourceVersion"]);
        }
        if wanted["uid"] != is["uid"] || wanted["resourceVersion"] != is["resourceVersion"] {
            return refused(StatusCode::CONFLICT, "Conflict");
        }
        if is["finalizers"].as_array().is_some_and(|all| !all.is_empty()) {
            self.version += 1;
            let metadata = &mut self.objects.get_mut(path).unwrap()["metadata"];
            metadata["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
            metadata["resourceVersion"] = json!(self.version.to_string());
        } else {
            self.objects.remove(path);
        }
        self.changed();
        answer(StatusCode::OK, &found)
    }
}

impl Server {
    /// Creates a server with these objects.
    pub(crate) fn with(objects: &[(&str, Value)]) -> Self {
        let server = Self::default();
        server.state().objects =
            objects.iter().map(|(path, o)| ((*path).to_owned(), o.clone())).collect();
        server
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Returns a client of this server.
    pub(crate) fn client(&self) -> Client {
        let server = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let server = server.clone();
            async move {
                let (parts, body) = request.into_parts();
                if parts.uri.query().is_some_and(|query| query.contains("watch=true")) {
                    return Ok(server.watch(parts.uri.path()).await);
                }
                let body = body.collect_bytes().await.unwrap();
                Ok::<_, Infallible>(server.state().handle(&parts.method, parts.uri.path(), &body))
            }
        });
        Client::new(service, "shop")
    }

    /// Responds to a watch with one event.
    async fn watch(&self, collection: &str) -> Response<Body> {
        loop {
            if let Some(event) = self.state().announced.remove(collection) {
                return answer(StatusCode::OK, &event);
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    }

    /// Sends an event to the watch of a collection, without changing the stored objects.
    pub(crate) fn announce(&self, collection: &str, kind: &str, object: Value) {
        self.state().announced.insert(collection.into(), json!({"type": kind, "object": object}));
    }

    /// Returns true if no watch has taken an announced event yet.
    pub(crate) fn has_announcements(&self) -> bool {
        !self.state().announced.is_empty()
    }

    /// Refuses to apply an object, but lets single fields of it change.
    pub(crate) fn find_invalid(&self, path: &str) {
        self.state().invalid = Some(path.to_owned());
    }

    /// Forbids all requests below a path.
    pub(crate) fn forbid(&self, below: &str) {
        self.refuse_all(below, 403);
    }

    /// Refuses all requests below a path with this code.
    pub(crate) fn refuse_all(&self, below: &str, code: u16) {
        self.state().refuses_all = Some((below.to_owned(), code));
    }

    /// Returns the current state of an object.
    pub(crate) fn get(&self, path: &str) -> Option<Value> {
        self.state().objects.get(path).cloned()
    }

    /// Returns an object as the operator reads it, which may be stale.
    pub(crate) fn seen(&self, path: &str) -> Option<Value> {
        let state = self.state();
        let seen = state
            .behind
            .checked_sub(1)
            .and_then(|at| state.views.get(at))
            .unwrap_or(&state.objects);
        seen.get(path).cloned()
    }

    /// Returns all objects.
    pub(crate) fn objects(&self) -> Objects {
        self.state().objects.clone()
    }

    /// Makes a change as a user or another controller.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Objects) -> T) -> T {
        change(&mut self.state().objects)
    }

    /// Makes a change as another controller when the operator next reads a path.
    pub(crate) fn when_read(&self, path: &str, change: impl FnOnce(&mut Objects) + Send + 'static) {
        self.state().when_read = Some((path.to_owned(), Box::new(change)));
    }

    /// Refuses all changes of objects below a path with this code; `None` ends that.
    pub(crate) fn refuse(&self, below: &str, code: Option<u16>) {
        self.state().refuses = code.map(|code| (below.to_owned(), code));
    }

    /// Changes a field of a spec as a user.
    pub(crate) fn change_spec(&self, path: &str, field: &str, value: Value) {
        self.change(|objects| {
            let object = objects.get_mut(path).unwrap();
            object["spec"][field] = value;
            object["metadata"]["generation"] =
                json!(object["metadata"]["generation"].as_i64().unwrap_or(0) + 1);
        });
    }

    /// Returns a new resource version.
    pub(crate) fn next_version(&self) -> String {
        self.state().version += 1;
        self.state().version.to_string()
    }

    /// Returns the requests since the last call.
    pub(crate) fn take_requests(&self) -> Vec<(Method, String)> {
        std::mem::take(&mut self.state().requests)
    }

    /// Returns the notes of all events with a reason.
    pub(crate) fn notes(&self, reason: &str) -> Vec<String> {
        let state = self.state();
        state.events.iter().filter(|(r, _)| r == reason).map(|(_, note)| note.clone()).collect()
    }

    /// Returns the number of writes that changed something.
    pub(crate) fn changes(&self) -> usize {
        self.state().changes
    }

    /// Ends the operator right after the change with this number, without a response to it.
    pub(crate) fn end_at(&self, change: usize) {
        self.state().ends_at = Some(change);
    }

    /// Starts a new operator if the previous one has ended.
    pub(crate) fn begin_again(&self) {
        let mut state = self.state();
        if state.ended {
            (state.ended, state.ends_at) = (false, None);
        }
    }

    /// Counts a change that is not made through the API server. Returns true if the operator has
    /// ended with it or before.
    pub(crate) fn changes_elsewhere(&self) -> bool {
        let mut state = self.state();
        state.changed();
        state.ended
    }

    /// Returns true if the operator has ended, so that its requests do not arrive.
    pub(crate) fn has_ended(&self) -> bool {
        self.state().ended
    }

    /// Keeps the current objects for later stale reads.
    pub(crate) fn keep_view(&self) {
        let mut state = self.state();
        let now = state.objects.clone();
        state.views.push_front(now);
        state.views.truncate(VIEWS_MAX);
    }

    /// Lets reads return an old view; 0 is the current state.
    pub(crate) fn read_behind(&self, views: usize) {
        self.state().behind = views;
    }
}
