//! Certificates from cert-manager, which is compiled for this suite.

use weir_e2e::load::under_load;
use weir_e2e::security::cert_manager::replace_ca;

/// Drill: IssuerKindMissing; CertificateInvalid
#[tokio::test]
#[ignore = "needs a Kubernetes and cert-manager: make e2e-cert-manager"]
async fn clients_continue_while_the_issuer_changes_its_ca() -> anyhow::Result<()> {
    let (k, home) = crate::kubernetes::local().await?;
    under_load(&k, "cert-manager is installed", async || replace_ca(&k, &home).await).await
}
