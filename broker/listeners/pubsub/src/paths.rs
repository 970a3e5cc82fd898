//! Resource paths such as `projects/P/topics/T`. The project is the namespace.

use crate::refusal::{Result, refuse};
use weir_engine::error::ErrorKind;
use weir_proto::names::decode;
use weir_rpc::names::Names;

/// The collection in a path.
#[derive(Clone, Copy)]
pub(crate) struct Collection(&'static str);

pub(crate) const TOPICS: Collection = Collection("topics");
pub(crate) const SUBSCRIPTIONS: Collection = Collection("subscriptions");
pub(crate) const SNAPSHOTS: Collection = Collection("snapshots");

impl Collection {
    /// Returns the full name of the object at a path.
    pub(crate) fn name(self, path: &str) -> Result<String> {
        let mut parts = path.splitn(4, '/');
        match std::array::from_fn(|_| parts.next()) {
            [Some("projects"), Some(project), Some(of), Some(name)] if of == self.0 => {
                Ok(Names(project).foreign(name)?)
            }
            _ => invalid(path, &format!("/{}/NAME", self.0)),
        }
    }

    /// Returns a random path in the project of the object with a full name.
    pub(crate) fn random_beside(self, name: &str) -> String {
        let project = name.split('/').next().unwrap_or_default();
        format!("projects/{project}/{}/auto-{:016x}", self.0, rand::random::<u64>())
    }

    /// Returns the path of a full name. Only the name of a deleted topic is empty.
    pub(crate) fn path(self, name: &str) -> String {
        match name.split_once('/') {
            Some((project, name)) => format!("projects/{project}/{}/{}", self.0, decode(name)),
            None => "_deleted-topic_".to_owned(),
        }
    }
}

/// Returns the prefix of all full names in the project at a path.
pub(crate) fn project(path: &str) -> Result<String> {
    let Some(project) = path.strip_prefix("projects/") else { return invalid(path, "") };
    Names(project).full("x")?;
    Ok(format!("{project}/"))
}

fn invalid(path: &str, rest: &str) -> Result<String> {
    let text = format!("'{path:.60}' is not a resource name; use projects/NAMESPACE{rest}");
    refuse(ErrorKind::InvalidName, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_names_one_object_of_its_project() {
        for (text, name) in [("T_1~+", "T_1~+"), ("a%2F", "a%252F"), ("b/#", "b%2F%23")] {
            let (path, name) = (format!("projects/p/topics/{text}"), format!("p/{name}"));
            assert_eq!((TOPICS.name(&path).unwrap(), TOPICS.path(&name)), (name, path));
        }
        for bad in
            ["p/topics/", "p/snapshots/t", "/topics/t", "weir-system/topics/t", "weir-system"]
        {
            let path = format!("projects/{bad}");
            assert!(TOPICS.name(&path).is_err() && project(&path).is_err(), "{bad}");
        }
    }
}
