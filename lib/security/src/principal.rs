//! Identities of callers, and the sets of them that rules name.

use serde::Serialize;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

const SERVICE_ACCOUNT: &str = "system:serviceaccount:";
const AUTHENTICATED: &str = "system:authenticated";

/// Kind of a [`Principal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PrincipalKind {
    /// A ServiceAccount of Kubernetes.
    ServiceAccount,
    /// A StreamUser.
    User,
    /// The subject of an OpenID Connect token.
    Oidc,
    /// The subject of a client certificate.
    Certificate,
    /// A subscription, which reads topics and publishes dead letters.
    Subscription,
    /// A broker of the cluster.
    Broker,
    /// The operator of the cluster.
    Operator,
    /// The broker's process, or another process of its user on its Unix socket.
    Local,
    /// A process of another user on the broker's Unix socket.
    Unix,
    /// A caller that has not proved its identity.
    Anonymous,
}

/// Identity of a caller. Cloning does not allocate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    /// Kind of the identity.
    pub kind: PrincipalKind,
    /// Full name, unique among all kinds, such as `user:shop/erp`.
    pub name: Arc<str>,
    /// Namespace of a ServiceAccount of this Kubernetes, of a user or of a subscription.
    pub namespace: Option<Arc<str>>,
    /// Full names of its groups.
    pub groups: Arc<[Arc<str>]>,
}

impl Principal {
    /// Creates a principal without a namespace and without groups from its full name.
    pub fn new(kind: PrincipalKind, name: impl Into<Arc<str>>) -> Self {
        Self { kind, name: name.into(), namespace: None, groups: Arc::default() }
    }

    fn within(self, namespace: &str, groups: &[&str]) -> Self {
        let groups = groups.iter().copied().map(Arc::from).collect();
        Self { namespace: Some(namespace.into()), groups, ..self }
    }

    /// A ServiceAccount of the Kubernetes in which the brokers run.
    pub fn service_account(namespace: &str, name: &str) -> Self {
        let of_namespace = format!("system:serviceaccounts:{namespace}");
        Self::new(PrincipalKind::ServiceAccount, format!("{SERVICE_ACCOUNT}{namespace}:{name}"))
            .within(namespace, &["system:serviceaccounts", &of_namespace, AUTHENTICATED])
    }

    /// A StreamUser.
    pub fn user(namespace: &str, name: &str) -> Self {
        Self::new(PrincipalKind::User, format!("user:{namespace}/{name}"))
            .within(namespace, &[AUTHENTICATED])
    }

    /// A subscription.
    pub fn subscription(namespace: &str, name: &str) -> Self {
        Self::new(PrincipalKind::Subscription, format!("subscription:{namespace}/{name}"))
            .within(namespace, &[])
    }

    /// Reads the full name of a principal that a rule can name. Brokers, the operator and `local`
    /// cannot be named. The groups of an OIDC subject are known only from its token.
    pub fn parse(name: &str) -> Option<Self> {
        let pair = |prefix: &str, separator: char| {
            let (namespace, rest) = name.strip_prefix(prefix)?.split_once(separator)?;
            let is_part = |part: &str| !part.is_empty() && !part.contains([':', '/']);
            (is_part(namespace) && is_part(rest)).then_some((namespace, rest))
        };
        let kind = match name.split_once(':') {
            Some((_, "")) => return None,
            Some(("system", _)) => {
                return pair(SERVICE_ACCOUNT, ':').map(|(n, m)| Self::service_account(n, m));
            }
            Some(("user", _)) => return pair("user:", '/').map(|(n, m)| Self::user(n, m)),
            Some(("subscription", full)) => {
                let (namespace, name) = full.split_once('/')?;
                let is_valid = [namespace, name].into_iter().all(weir_pattern::name::is_valid);
                return is_valid.then(|| Self::subscription(namespace, name));
            }
            Some(("oidc", _)) => PrincipalKind::Oidc,
            Some(("cert" | "spiffe", _)) => PrincipalKind::Certificate,
            Some(("unix", _)) => PrincipalKind::Unix,
            // `ISSUER/system:serviceaccount:NAMESPACE:NAME`, from another Kubernetes
            Some((issuer, _)) if issuer.ends_with("/system") => PrincipalKind::ServiceAccount,
            None if name == "anonymous" => PrincipalKind::Anonymous,
            _ => return None,
        };
        Some(Self::new(kind, name))
    }

    /// Returns true for the principals that need no grant and have no quota.
    pub fn is_internal(&self) -> bool {
        matches!(self.kind, PrincipalKind::Broker | PrincipalKind::Operator | PrincipalKind::Local)
    }
}

impl Display for Principal {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// A set of principals. As text it is `group:NAME`, `namespace:NAME`, or the name of a principal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
#[serde(into = "String")]
pub enum Subject {
    /// The principal with this full name.
    Principal(String),
    /// The members of a group.
    Group(String),
    /// The ServiceAccounts, users and subscriptions of a namespace.
    Namespace(String),
}

impl Subject {
    /// Returns true if the principal belongs to this set.
    pub fn contains(&self, principal: &Principal) -> bool {
        match self {
            Self::Principal(name) => **name == *principal.name,
            Self::Group(name) => principal.groups.iter().any(|group| **group == **name),
            Self::Namespace(name) => principal.namespace.as_deref() == Some(name),
        }
    }
}

impl TryFrom<String> for Subject {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.split_once(':').filter(|(_, name)| !name.is_empty()) {
            Some(("group", name)) => Ok(Self::Group(name.to_owned())),
            Some(("namespace", name)) => Ok(Self::Namespace(name.to_owned())),
            _ if Principal::parse(&text).is_some() => Ok(Self::Principal(text)),
            _ => Err(format!(
                "'{text}' is not a subject; examples are system:serviceaccount:shop:checkout, \
                 user:shop/erp, group:oidc:corp:sre or namespace:shop"
            )),
        }
    }
}

impl From<Subject> for String {
    fn from(subject: Subject) -> Self {
        match subject {
            Subject::Principal(name) => name,
            Subject::Group(name) => format!("group:{name}"),
            Subject::Namespace(name) => format!("namespace:{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_principal_is_read_as_that_principal() {
        for principal in [
            Principal::service_account("shop", "checkout"),
            Principal::user("shop", "erp"),
            Principal::subscription("shop", "mail"),
            Principal::new(PrincipalKind::ServiceAccount, "west/system:serviceaccount:shop:a"),
            Principal::new(PrincipalKind::Certificate, "spiffe://example.org/a"),
        ] {
            assert_eq!(Principal::parse(&principal.name), Some(principal));
        }
    }

    #[test]
    fn rules_cannot_name_internal_or_incomplete_principals() {
        for name in ["operator", "broker:b", "local", "user:erp", "user:a/b/c", "group:", ""] {
            assert!(Subject::try_from(name.to_owned()).is_err(), "{name}");
        }
    }

    #[test]
    fn a_namespace_does_not_contain_accounts_of_another_kubernetes() {
        let shop = Subject::Namespace("shop".into());
        assert!(shop.contains(&Principal::service_account("shop", "a")));
        assert!(!shop.contains(&Principal::parse("west/system:serviceaccount:shop:a").unwrap()));
    }
}
