//! Opens buckets, and makes the single requests to them.

use crate::failure::{Failure, FailureKind};
use crate::retry::{Retries, timeout_for};
use crate::settings::{Variables, azure, gcs, s3};
use crate::url::{Cloud, ObjectUrl};
use bytes::Bytes;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt as _};
use std::ffi::OsString;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// Time for the request that only improves the message of a failure.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(3);

/// One set of addresses and credentials, which names at most one store in each cloud.
pub struct Client {
    variables: Variables,
    has_answered: [Arc<AtomicBool>; Cloud::ALL.len()],
}

impl Client {
    /// Takes the variables of the clouds' tools, such as those of the process.
    pub fn new(
        variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> Self {
        Self { variables: Variables::new(variables), has_answered: Default::default() }
    }

    /// Checks the settings of the URL's cloud. It makes no request.
    pub fn bucket(&self, url: &ObjectUrl) -> anyhow::Result<Bucket> {
        let _ = rustls::crypto::ring::default_provider().install_default(); // fails after the first time
        let has_answered = self.has_answered[url.cloud as usize].clone();
        let retries =
            Retries { cloud: Some(url.cloud), attempts_max: None, patience: None, has_answered };

        Ok(match url.cloud {
            Cloud::S3 => {
                let s3::Settings { builder, attempts_max } = s3::Settings::of(&self.variables)?;
                let store = builder.with_bucket_name(&url.bucket).build().map_err(Failure::from)?;
                Bucket::new(store, Retries { attempts_max, ..retries })
            }
            Cloud::Gcs => Bucket::new(gcs::open(&self.variables, &url.bucket)?, retries),
            Cloud::Azure => Bucket::new(azure::open(&self.variables, &url.bucket)?, retries),
        })
    }
}

/// A bucket in any cloud. Clones share connections and tokens.
#[derive(Clone)]
pub struct Bucket {
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) uploads: Arc<dyn MultipartStore>,
    pub(crate) retries: Retries,
}

impl Bucket {
    fn new(store: impl ObjectStore + MultipartStore, retries: Retries) -> Self {
        let store = Arc::new(store);
        Self { objects: store.clone(), uploads: store, retries }
    }

    /// Returns the size and the present version of an object.
    pub(crate) async fn head(&self, path: &Path) -> Result<ObjectMeta, Failure> {
        match self.retries.repeat(timeout_for(0), || self.objects.head(path)).await {
            Err(failure) if failure.kind == FailureKind::NotFound => {
                Err(self.missing_bucket(path).await.unwrap_or(failure))
            }
            outcome => outcome,
        }
    }

    /// The response to a HEAD has no body, so only a GET tells what is missing.
    async fn missing_bucket(&self, path: &Path) -> Option<Failure> {
        let get = self.objects.get_range(path, 0..1);
        let failure = self.retries.attempt(DIAGNOSIS_TIMEOUT, get).await.err()?;
        (failure.kind == FailureKind::NoBucket).then(|| failure.with_remedy(self.retries.cloud))
    }

    /// Reads a range of one version. It fails if the object has been replaced.
    pub(crate) async fn read_range(
        &self,
        version: &ObjectMeta,
        range: Range<u64>,
    ) -> Result<Bytes, Failure> {
        let timeout = timeout_for(range.end - range.start);
        let if_match = version.e_tag.clone();
        let options = GetOptions { range: Some(range.into()), if_match, ..Default::default() };

        let get = || async {
            self.objects.get_opts(&version.location, options.clone()).await?.bytes().await
        };
        self.retries.repeat(timeout, get).await
    }
}

/// Without a key, a request would address the bucket itself.
pub(crate) fn path_of(key: &str) -> anyhow::Result<Path> {
    let path = Path::parse(key)?;
    anyhow::ensure!(!path.as_ref().is_empty(), "the URL names only a bucket; add the object's key");
    Ok(path)
}
