//! Exchanges.

use super::declaration::{check_equal, check_not_reserved, declared, done};
use super::refusal::{Refusal, Reply};
use super::request::{Call, VirtualHost, namespace_of};
use serde_json::{Value, json};
use std::borrow::Cow;
use weir_engine::error::Error;
use weir_engine::model::{Exchange, ExchangeKind, ExchangeSpec, PREDEFINED};
use weir_proto::names::{namespace, short_text};
use weir_queues::exchanges::{
    ALTERNATE, DELAYED, DELAYED_TYPE, compared, declared_type, kind_name, kind_named,
};

/// Stands for the default exchange in paths, because its name is empty.
pub(super) const DEFAULT: &str = "amq.default";

fn default_exchange(namespace: &str) -> Exchange {
    let spec = ExchangeSpec { kind: ExchangeKind::Direct.into(), ..Default::default() };
    Exchange { name: format!("{namespace}/"), spec, ..Default::default() }
}

impl Call<'_> {
    fn exchange_row(&self, host: Option<&VirtualHost>, exchange: &Exchange) -> Value {
        let Exchange { name, spec, .. } = exchange;
        let alternate = short_text(&spec.alternate);
        let arguments = [
            (ALTERNATE, &*alternate),
            (DELAYED_TYPE, if spec.delays { kind_name(spec) } else { "" }),
            ("hash-header", spec.hash_header.as_str()),
            ("hash-property", spec.hash_property.as_str()),
        ];

        let mut row = json!({
            "name": short_text(name),
            "vhost": self.host_name(host, namespace(name)),
            "type": declared_type(spec),
            "durable": !spec.transient,
            "auto_delete": spec.auto_delete,
            "internal": spec.internal,
        });
        row["arguments"] = arguments.into_iter().filter(|(_, text)| !text.is_empty()).collect();
        if let Some(policy) = self.queues.policy_of_exchange(name) {
            row["policy"] = short_text(&policy.name).into();
        }
        row
    }

    pub(super) fn exchanges(
        &self,
        host: Option<&VirtualHost>,
    ) -> Result<Vec<Cow<'_, Exchange>>, Error> {
        let declared = self.catalog.exchanges(namespace_of(host));
        let mut all = Vec::from_iter(declared.into_iter().map(Cow::Borrowed));
        let namespaces = match host {
            Some(host) => [host.namespace.clone()].into(),
            None => self.catalog.namespaces(),
        };
        for namespace in namespaces {
            all.push(Cow::Owned(default_exchange(&namespace)));
            for (name, _) in PREDEFINED {
                let exchange =
                    self.queues.exchange(self.session, &format!("{namespace}/{name}"))?;
                all.extend(exchange.map(Cow::Owned));
            }
        }

        all.sort_by(|a, b| a.name.cmp(&b.name));
        all.dedup_by(|a, b| a.name == b.name);
        self.reserve(size_of_val(all.as_slice()))?;
        Ok(all)
    }

    pub(super) async fn list_exchanges(&self, host: Option<&VirtualHost>) -> Reply {
        let all = self.exchanges(host)?;
        self.list(all.len(), &|index| self.exchange_row(host, &all[index])).await
    }

    pub(super) fn exchange(&self, host: &VirtualHost, name: &str) -> Result<Exchange, Refusal> {
        if name == DEFAULT {
            return Ok(default_exchange(&host.namespace));
        }
        self.queues.exchange(self.session, &host.full_name(name)?)?.ok_or_else(Refusal::not_found)
    }

    pub(super) async fn get_exchange(&self, host: &VirtualHost, name: &str) -> Reply {
        self.object(self.exchange_row(Some(host), &self.exchange(host, name)?)).await
    }

    fn exchange_spec(&self, host: &VirtualHost) -> Result<ExchangeSpec, Refusal> {
        let arguments = self.body.texts("arguments")?;
        let argument = |name: &str| arguments.get(name).cloned().unwrap_or_default();
        let kind = self.body.text("type")?.unwrap_or_else(|| "direct".into());
        let delays = kind == DELAYED;
        let kind = if delays { argument(DELAYED_TYPE) } else { kind };
        let kind = kind_named(&kind, delays).map_err(Refusal::invalid)?;

        let hash_argument = |name| match kind {
            ExchangeKind::ConsistentHash => argument(name),
            _ => String::new(),
        };
        Ok(ExchangeSpec {
            kind: kind.into(),
            auto_delete: self.body.flag("auto_delete")?,
            internal: self.body.flag("internal")?,
            alternate: match argument(ALTERNATE).as_str() {
                "" => String::new(),
                name => host.full_name(name)?,
            },
            delays,
            transient: !self.body.flag("durable")?,
            hash_header: hash_argument("hash-header"),
            hash_property: hash_argument("hash-property"),
        })
    }

    pub(super) async fn put_exchange(&self, host: &VirtualHost, name: &str) -> Reply {
        let full_name = host.full_name(name)?;
        let spec = self.exchange_spec(host)?;

        let found = self.queues.exchange(self.session, &full_name)?;
        let is_new = found.is_none();
        let exchange = match found {
            Some(exchange) => {
                self.queues.spread().await;
                exchange
            }
            None => {
                check_not_reserved(name)?;
                self.queues.declare_exchange(self.session, &full_name, spec.clone()).await?
            }
        };

        if !exchange.is_applied {
            let object = host.describe("exchange", name);
            for ((key, new), (_, old)) in compared(&spec).into_iter().zip(compared(&exchange.spec))
            {
                check_equal(&object, key, new.as_ref(), old.as_ref())?;
            }
        }
        declared(is_new)
    }

    pub(super) async fn delete_exchange(&self, host: &VirtualHost, name: &str) -> Reply {
        check_not_reserved(name)?;
        let exchange = self.exchange(host, name)?;
        self.queues
            .retract_exchange(self.session, &exchange.name, self.options.if_unused.0)
            .await?;
        done()
    }
}
