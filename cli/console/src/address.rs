//! The address of a page, with the parameters of its query or of a form. Names of objects are
//! parameters, because they may have any character.

use crate::failure::Failure;
use std::fmt::{Display, Formatter};
use std::str::FromStr;
use weir_admin::delivery::Place;
use weir_client::consumer::From;

#[derive(Clone, Debug)]
pub(crate) struct Address {
    path: String,
    parameters: Vec<(String, String)>,
}

impl Address {
    pub(crate) fn new(path: &str) -> Self {
        Self { path: path.to_owned(), parameters: Vec::new() }
    }

    /// Decodes a query, or the body of a form.
    pub(crate) fn parse(path: &str, encoded: &[u8]) -> Self {
        let parameters = form_urlencoded::parse(encoded).into_owned().collect();
        Self { path: path.to_owned(), parameters }
    }

    /// Returns the page of a `topic`, a `subscription`, an `exchange` or a `group`.
    pub(crate) fn of(kind: &str, name: &str) -> Self {
        Self::new(&format!("/{kind}")).with(kind, name)
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn at(&self, path: &str) -> Self {
        Self { path: path.to_owned(), parameters: self.parameters.clone() }
    }

    /// Sets a parameter, or removes it if the value is empty.
    pub(crate) fn with(&self, name: &str, value: impl ToString) -> Self {
        let mut changed = self.without(&[name]);
        changed.parameters.push((name.to_owned(), value.to_string()));
        changed
    }

    pub(crate) fn without(&self, names: &[&str]) -> Self {
        let mut changed = self.clone();
        changed.parameters.retain(|(name, _)| !names.contains(&name.as_str()));
        changed
    }

    /// Returns the parameters that have a value.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = self.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        all.filter(|(_, value)| !value.is_empty())
    }

    /// Returns a parameter, which is empty if it is absent.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.parameters().find(|(own, _)| *own == name).map_or("", |(_, value)| value)
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str, Failure> {
        let value = Some(self.get(name)).filter(|value| !value.is_empty());
        value.ok_or_else(|| Failure::invalid(format!("the address lacks the parameter {name}")))
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Failure> {
        let text = self.get(name).trim();
        let invalid =
            |_| Failure::invalid(format!("{name}: '{text}' is not a whole number from 0"));
        (!text.is_empty()).then(|| text.parse().map_err(invalid)).transpose()
    }

    /// Returns the message that the parameters `topic`, `partition` and `offset` name, if any.
    pub(crate) fn place(&self) -> Result<Option<Place>, Failure> {
        let topic = self.required("topic").ok().map(str::to_owned);
        let partition = self.number("partition")?;
        Ok(self.number("offset")?.map(|offset| Place { topic, partition, offset }))
    }

    /// Returns the position whose kind is the parameter `name`. The offset or the time is in `at`.
    pub(crate) fn position(&self, name: &str, now_ms: u64) -> Result<From, Failure> {
        let at = self.get("at").trim();
        match self.get(name) {
            "" | "latest" => Ok(From::Latest),
            "earliest" => Ok(From::Earliest),
            "offset" => at.parse().map(From::Offset).map_err(|_| {
                Failure::invalid(format!("'{at}' is not an offset; use a whole number from 0"))
            }),
            "time" => time(at, now_ms).map(From::Time).map_err(Failure::invalid),
            other => Err(Failure::invalid(format!(
                "{name}: '{other}' is unknown; use earliest, latest, offset or time"
            ))),
        }
    }
}

/// Parses a time in the past, or the duration since then.
fn time(text: &str, now_ms: u64) -> Result<u64, String> {
    let ago = weir_crds::duration::millis(text.trim_end_matches(" ago"));
    match weir_crds::time::millis(text).or(ago.map(|ms| now_ms.saturating_sub(ms))) {
        Ok(ms) if ms <= now_ms => Ok(ms),
        Ok(_) => Err(format!("{text} is in the future; use an earlier time")),
        Err(_) => Err(format!(
            "'{text}' is not a time; use one such as 2026-01-31T08:00:00Z, or an age such as 15m"
        )),
    }
}

impl Display for Address {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let mut query = form_urlencoded::Serializer::new(String::new());
        match query.extend_pairs(self.parameters()).finish().as_str() {
            "" => f.write_str(&self.path),
            query => write!(f, "{}?{query}", self.path),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_survives_its_address() {
        let name = "shop/a%2Fb &c=<d>?\"é+";
        let link = Address::of("topic", name).with("page", "").to_string();
        let (path, query) = link.split_once('?').unwrap();
        assert!(!query.contains(['&', '<', '"', ' ']), "{link}");
        assert_eq!(Address::parse(path, query.as_bytes()).get("topic"), name);
    }

    #[test]
    fn a_position_is_parsed_or_refused_with_the_accepted_forms() {
        let position = |query: &str| Address::parse("/", query.as_bytes()).position("to", 100_000);
        assert_eq!(position("to=offset&at=+17"), Ok(From::Offset(17)));
        assert_eq!(position("to=time&at=1m+ago"), Ok(From::Time(40_000)));
        assert_eq!(position("to=time&at=1970-01-01+00:00:05+UTC"), Ok(From::Time(5_000)));
        for (query, remedy) in [
            ("to=offset&at=-1", "use a whole number"),
            ("to=offset", "use a whole number"),
            ("to=time&at=noon", "or an age"),
            ("to=time&at=2999-01-01T00:00:00Z", "in the future"),
            ("to=soon", "use earliest"),
        ] {
            assert!(position(query).unwrap_err().message.contains(remedy), "{query}");
        }
    }
}
