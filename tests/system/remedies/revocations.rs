//! A full list of revocations.

use super::site::Site;
use futures::StreamExt as _;
use weir_harness::manual::runbook;
use weir_proto::v1;
use weir_proto::v1::security_client::SecurityClient;

/// Drill: WeirRevocationsDropped
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_revoked_user_stays_revoked_after_a_mass_deletion() {
    let alert = ["WeirRevocationsDropped"];
    let site = Site::running(1).await;
    site.weir("user apply erp --new-password-file erp.password");
    let sign_in = "whoami --user default/erp --password-file erp.password";
    site.prints(sign_in, "user:default/erp").await;
    let revoke =
        runbook(alert[0]).command("weir security revoke") + " --principal user:default/erp";
    site.weir(&revoke);

    // The operator makes this call for each deleted ServiceAccount.
    let channel = site.client.channel(&site.machines[0].at.client.to_string()).unwrap();
    let delete = async |uid: u32| {
        let of = Some(v1::revocation::Of::ServiceAccountUid(uid.to_string()));
        let revocation = v1::Revocation { of, until_ms: weir_proto::now_ms() + 3_600_000 };
        SecurityClient::new(channel.clone()).revoke(revocation).await.unwrap();
    };
    futures::stream::iter(0..10_010).for_each_concurrent(32, delete).await;
    site.fires(&alert).await;

    site.is_quiet(&alert).await;
    assert_ne!(site.run(sign_in).0, 0, "the revoked user is accepted");
    site.has_records("t", &["kept"]).await;
}
