//! One thing that is wrong.

use serde::{Serialize, Serializer};
use serde_json::json;
use std::fmt::{Display, Formatter};

/// Urgency of a finding. The most severe one is the smallest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Messages are refused, or cannot be delivered.
    Critical,
    /// The service continues, but is late or survives fewer failures.
    Warning,
    /// The state is intended, or passes by itself.
    Note,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// The object of a finding, with its full name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    Cluster,
    Broker(String),
    Topic(String),
    Subscription(String),
}

impl Subject {
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Broker(_) => "broker",
            Self::Topic(_) => "topic",
            Self::Subscription(_) => "subscription",
        }
    }

    /// Returns the name, which is empty for the cluster.
    pub fn name(&self) -> &str {
        match self {
            Self::Cluster => "",
            Self::Broker(name) | Self::Topic(name) | Self::Subscription(name) => name,
        }
    }
}

impl Display for Subject {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str(format!("{} {}", self.kind(), self.name()).trim_end())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    /// Stable name of the cause, such as `NoConsumers`.
    pub reason: &'static str,
    pub subject: Subject,
    /// What is wrong, to be shown after the subject. It may quote brokers and push endpoints.
    pub cause: String,
    pub remedy: String,
}

impl Finding {
    /// Returns one line with the severity, the subject and the cause.
    pub fn headline(&self) -> String {
        format!("{:<9}{}: {}", self.severity.as_str(), self.subject, self.cause)
    }
}

impl Serialize for Finding {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = json!({"severity": self.severity.as_str(), "reason": self.reason,
            "kind": self.subject.kind(), "name": self.subject.name(),
            "cause": self.cause, "remedy": self.remedy});
        fields.serialize(serializer)
    }
}
