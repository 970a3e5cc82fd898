//! The URLs of objects and files.

use std::fmt;
use std::path::PathBuf;

/// The API that a store speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    S3,
    Gcs,
    Azure,
}

impl Cloud {
    pub(crate) const ALL: [Self; 3] = [Self::S3, Self::Gcs, Self::Azure];

    fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Gcs => "gs",
            Self::Azure => "az",
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::S3 => "S3",
            Self::Gcs => "Google Cloud Storage",
            Self::Azure => "Azure Blob Storage",
        }
    }
}

/// An object, or a prefix of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectUrl {
    pub cloud: Cloud,
    /// Azure calls it a container.
    pub bucket: String,
    /// Not percent-decoded, as in the clouds' own tools.
    pub key: String,
}

impl fmt::Display for ObjectUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}/{}", self.cloud.scheme(), self.bucket, self.key)
    }
}

/// `s3://BUCKET/KEY`, `gs://BUCKET/KEY`, `az://CONTAINER/KEY` or `file:///PATH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Url {
    Object(ObjectUrl),
    File(PathBuf),
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // A pasted URL may end with a signature, which is parsed as a part of the key.
            Self::Object(url) => f.write_str(&without_credentials(&url.to_string())),
            Self::File(path) => match reqwest::Url::from_file_path(path) {
                Ok(url) => f.write_str(url.as_str()),
                Err(()) => write!(f, "{}", path.display()),
            },
        }
    }
}

/// Why a text is no [`Url`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("use s3://BUCKET/KEY, gs://BUCKET/KEY, az://CONTAINER/KEY or file:///PATH")]
    Unknown,
    #[error("use file:///PATH with three slashes, and write ? as %3F and # as %23")]
    File,
    #[error("the URL has a query; put a shared access signature into AZURE_STORAGE_SAS_TOKEN")]
    Signature,
}

impl std::str::FromStr for Url {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let (scheme, rest) = text.split_once("://").ok_or(UrlError::Unknown)?;
        if scheme == "file" {
            let url = reqwest::Url::parse(text).ok();
            let url = url.filter(|_| rest.contains('/') && !rest.contains(['?', '#']));
            let path = url.and_then(|url| url.to_file_path().ok());
            return path.map(Self::File).ok_or(UrlError::File);
        }

        let cloud = Cloud::ALL.into_iter().find(|cloud| cloud.scheme() == scheme);
        let cloud = cloud.ok_or(UrlError::Unknown)?;
        // The signature would become a part of the object's name, and of every message.
        if cloud == Cloud::Azure && rest.contains('?') {
            return Err(UrlError::Signature);
        }

        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        if !is_name(bucket) {
            return Err(UrlError::Unknown);
        }
        Ok(Self::Object(ObjectUrl { cloud, bucket: bucket.to_owned(), key: key.to_owned() }))
    }
}

/// Returns true if the text can be a part of a host or a path without encoding.
pub(crate) fn is_name(text: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    text.bytes().all(is_valid) && !matches!(text, "" | "." | "..")
}

/// Removes the query, the user and the password from a URL, which may be malformed.
pub fn without_credentials(url: &str) -> String {
    let url = url.split_once('?').map_or(url, |(url, _)| url);
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };

    // A secret key may contain slashes. Otherwise, an `@` after the host belongs to the path.
    let authority = rest.split_once('/').map_or(rest, |(authority, _)| authority);
    let has_password = authority.split_once(':').is_some_and(|(host, port)| {
        let is_port = scheme.starts_with("http") && port.parse::<u16>().is_ok();
        !is_port && !host.starts_with('[')
    });
    match authority.rfind('@').or_else(|| rest.rfind('@').filter(|_| has_password)) {
        Some(at) => format!("{scheme}://***{}", &rest[at..]),
        None => url.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_is_shown_as_it_was_written_and_a_file_is_decoded() {
        for (text, cloud) in
            [("s3://b/k?%20", Cloud::S3), ("gs://b.c/k/", Cloud::Gcs), ("az://c/", Cloud::Azure)]
        {
            let Ok(Url::Object(url)) = text.parse() else { panic!("{text}") };
            assert_eq!((url.cloud, url.to_string().as_str()), (cloud, text));
        }
        for text in ["file:///a%20b/c", "file://localhost/a b/c"] {
            assert_eq!(text.parse(), Ok(Url::File("/a b/c".into())));
        }
    }

    #[test]
    fn a_url_that_could_name_another_place_is_refused() {
        for (text, error) in [
            ("gcs://b/k", UrlError::Unknown),
            ("gs:///k", UrlError::Unknown),
            ("az://../k", UrlError::Unknown),
            ("az://c@account/k", UrlError::Unknown),
            ("az://c/k?sig=x", UrlError::Signature),
            ("file://", UrlError::File),
            ("file://folder/name", UrlError::File),
            ("file:///name#1", UrlError::File),
        ] {
            assert_eq!(text.parse::<Url>(), Err(error), "{text}");
        }
    }

    #[test]
    fn only_credentials_are_removed_from_a_url() {
        for (url, shown) in [
            ("az://c/k?sig=x", "az://c/k"),
            ("s3://id:12/x@b/k", "s3://***@b/k"),
            ("http://user:x@host:1/b/k@1", "http://***@host:1/b/k@1"),
            ("http://host:1/b/k@1", "http://host:1/b/k@1"),
        ] {
            assert_eq!(without_credentials(url), shown);
        }
    }
}
