//! What holds for objects in every store.

use super::*;
use weir_harness::eventually;
use weir_harness::s3::S3;

async fn objects_are_whole_or_absent(bucket: Bucket, missing_bucket: Bucket) {
    assert_fails(read(&missing_bucket, "key"), FailureKind::NoBucket, "not found");
    assert!(read(&bucket, "").unwrap_err().to_string().contains("only a bucket"));

    let key = "folder/a b+ü%20@1";
    let mut three_parts = vec![0; (32 << 20) + 1];
    fastrand::Rng::with_seed(1).fill(&mut three_parts);
    let mut upload = Upload::begin(bucket.clone(), key).await.unwrap();
    upload.append(three_parts.clone().into()).await.unwrap();
    assert_fails(read(&bucket, key), FailureKind::NotFound, "not found");
    upload.finish().await.unwrap();

    let during_abort = download(&bucket, key).unwrap();
    let mut aborted = Upload::begin(bucket.clone(), key).await.unwrap();
    aborted.append(vec![0; 17 << 20].into()).await.unwrap();
    aborted.abort().await;
    assert!(read_rest(during_abort).unwrap() == three_parts);

    let during_replacement = download(&bucket, key).unwrap();
    let one_full_part = &three_parts[1..=16 << 20];
    write(&bucket, key, one_full_part).await.unwrap();
    let error = read_rest(during_replacement).map(drop).unwrap_err().to_string();
    assert!(error.contains("412 Precondition Failed"), "{error}");
    assert!(read(&bucket, key).unwrap() == one_full_part);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SeaweedFS: make backup"]
async fn objects_in_s3_are_whole_or_absent() {
    let store = S3::start("127.0.0.1");
    let bucket = |url| open(url, &Vec::from_iter(store.variables())).unwrap();
    let backups = bucket("s3://backups");
    eventually("SeaweedFS starts", async || write(&backups, "first", b"1").await.ok()).await;

    objects_are_whole_or_absent(backups, bucket("s3://missing")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_in_gcs_are_whole_or_absent() {
    let store = Gcs::start().await;
    let bucket = |url| bucket_at(url, &store.url);

    let unwritten = write(&bucket("gs://missing"), "key", b"1").await;
    assert_fails(unwritten, FailureKind::NoBucket, "create the bucket");
    objects_are_whole_or_absent(bucket("gs://backups"), bucket("gs://missing")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite: make backup"]
async fn objects_in_azure_are_whole_or_absent() {
    let store = Azurite::start();
    let bucket = |url| bucket_at(url, &store.endpoint);

    let unwritten = write(&bucket("az://missing"), "key", b"1").await;
    assert_fails(unwritten, FailureKind::NoBucket, "create the container");
    objects_are_whole_or_absent(bucket("az://backups"), bucket("az://missing")).await;
}
