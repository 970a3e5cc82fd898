//! An uninstallation that is refused, fails or comes late leaves the operator running.

use crate::api::Server;
use crate::world::CLUSTER;
use serde_json::{Value, json};
use std::future::pending;
use std::sync::Arc;
use weir_operator::health::Health;
use weir_operator::retire::{Refusal, Request, report_job, retire};

pub(crate) const REQUEST: Request<'static> = Request {
    namespace: "shop",
    deployment: "operator",
    job: None,
    deleted_cluster: None,
    protected_cluster: None,
};

pub(crate) const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/shop/deployments/operator";
const JOB: &str = "/apis/batch/v1/namespaces/shop/jobs/weir-retire";

fn created_at(minute: u8) -> Value {
    json!({"creationTimestamp": format!("2027-01-01T00:0{minute}:00Z")})
}

fn with_operator(other: (&str, Value)) -> Server {
    let spec = json!({"replicas": 2, "selector": {}, "template": {}});
    Server::with(&[(DEPLOYMENT, json!({"metadata": created_at(5), "spec": spec})), other])
}

/// Returns whether the request was refused, and the replicas that it leaves.
async fn outcome(server: &Server, request: Request<'_>) -> (bool, Value) {
    let retired = retire(server.client(), request, &Default::default(), pending()).await;
    let is_refused = retired.is_err_and(|error| error.is::<Refusal>());
    (is_refused, server.get(DEPLOYMENT).unwrap()["spec"]["replicas"].take())
}

#[tokio::test]
async fn a_job_retires_only_an_operator_that_existed_when_it_was_created() {
    let request = Request { job: Some("weir-retire"), ..REQUEST };
    for (minute, expected) in [(4, (true, json!(2))), (6, (false, json!(0)))] {
        let server = with_operator((JOB, json!({"metadata": created_at(minute)})));
        assert_eq!(outcome(&server, request).await, expected);
    }

    let server = with_operator((JOB, json!({"metadata": created_at(6)})));
    server.refuse_all(JOB, 403);
    assert_eq!(outcome(&server, request).await, (false, json!(0)), "roles of an earlier version");
}

#[tokio::test]
async fn the_operator_of_a_protected_cluster_is_kept_until_its_deletion_is_allowed() {
    let request = Request { protected_cluster: Some("default"), ..REQUEST };
    for (value, expected) in [("yes", (true, json!(2))), ("true", (false, json!(0)))] {
        let cluster = json!({"metadata": {"annotations": {"weir.dev/allow-deletion": value}}});
        assert_eq!(outcome(&with_operator((CLUSTER, cluster)), request).await, expected);
    }

    let without_cluster = with_operator((JOB, json!({})));
    assert_eq!(outcome(&without_cluster, request).await, (false, json!(0)));
}

#[tokio::test]
async fn the_operator_gets_its_replicas_back_if_the_finalizers_cannot_be_removed() {
    let server = with_operator((JOB, json!({})));
    server.refuse_all("/apis/weir.dev/v1alpha1/topics", 500);

    let changes = server.changes();
    assert!(retire(server.client(), REQUEST, &Default::default(), pending()).await.is_err());
    assert_eq!(server.get(DEPLOYMENT).unwrap()["spec"]["replicas"], 2);
    assert_eq!(server.changes(), changes + 2, "down and up");
}

#[tokio::test]
async fn the_operator_gets_its_replicas_back_if_the_hook_is_terminated() {
    let server = with_operator((JOB, json!({})));
    let deployment = || server.get(DEPLOYMENT).unwrap();
    let mut running = deployment();
    running["status"] = json!({"replicas": 2});
    server.change(|objects| objects.insert(DEPLOYMENT.to_owned(), running));

    let stop = async { assert_eq!(deployment()["spec"]["replicas"], 0) };
    assert!(retire(server.client(), REQUEST, &Default::default(), stop).await.is_err());
    assert_eq!(deployment()["spec"]["replicas"], 2);
}

#[tokio::test]
async fn a_running_operator_reports_the_job_of_an_uninstallation() {
    let server = with_operator((JOB, json!({"metadata": created_at(6)})));
    for (job, expected) in [("weir-retire", true), ("absent", false)] {
        let health = Arc::<Health>::default();
        health.set_uninstalling(!expected);
        let jobs = kube::Api::namespaced(server.client(), "shop");
        let reporting = tokio::spawn(report_job(jobs, job.to_owned(), health.clone()));

        let line = format!("\nweir_operator_uninstalling {}", u8::from(expected));
        weir_harness::eventually(&line, async || health.metrics().contains(&line)).await;
        reporting.abort();
    }
}
