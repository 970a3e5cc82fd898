//! Small elements that several pages have.

use super::format;
use crate::address::Address;
use maud::{Markup, html};
use std::collections::HashMap;
use weir_admin::findings::{Finding, Subject};
use weir_proto::limits::Number;

/// Shows a message. `kind` is `good`, or a severity.
pub(crate) fn alert(kind: &str, text: &str) -> Markup {
    let role = if kind == "critical" { "alert" } else { "status" };
    html! { p class={ "alert " (kind) } role=(role) { (format::sentence(text)) } }
}

pub(crate) fn badge(kind: &str, text: &str) -> Markup {
    html! { span class={ "badge " (kind) } { (text) } }
}

/// Shows a full name, with its namespace in the background.
pub(crate) fn name(full: &str) -> Markup {
    let full = format::visible(full);
    let (namespace, own) = full.split_at(full.find('/').map_or(0, |at| at + 1));
    html! { span.name { span.namespace { (namespace) } (own) } }
}

/// Links to the page of a `topic`, a `subscription`, an `exchange` or a `group`.
pub(crate) fn link(kind: &str, full: &str) -> Markup {
    html! { a href=(Address::of(kind, full)) { (name(full)) } }
}

pub(crate) fn card(title: &str, tools: Markup, content: Markup) -> Markup {
    html! { section.card { header { h2 { (title) } (tools) } (content) } }
}

pub(crate) fn tile(label: &str, value: &str, detail: &str) -> Markup {
    html! { div.tile { dt { (label) } dd.figure { (value) } dd.hint { (detail) } } }
}

/// Shows a number beside a bar of its share of `most`.
pub(crate) fn bar(value: u64, most: u64) -> Markup {
    let percent = format!("{:.1}%", value as f64 * 100.0 / most.max(1) as f64);
    html! {
        span.share {
            (format::count(value as f64))
            svg aria-hidden="true" { rect width=(percent) height="100%" {} }
        }
    }
}

/// Links to alternatives, of which one is the current one.
pub(crate) fn choices(class: &str, label: &str, all: &[(&str, Address)], current: &str) -> Markup {
    html! {
        nav class=(class) aria-label=(label) {
            @for (title, address) in all {
                a href=(address) aria-current=[(*title == current).then_some("true")] { (title) }
            }
        }
    }
}

/// Shows the name of an object above the tabs of its pages, which are titles with their paths.
pub(crate) fn heading(kind: &str, full: &str, tabs: &[(&str, &str)], current: &str) -> Markup {
    let own = Address::of(kind, full);
    let tabs = Vec::from_iter(tabs.iter().map(|(title, path)| (*title, own.at(path))));
    html! {
        header.heading {
            p.kind { (kind) }
            h1 { (name(full)) }
            (choices("tabs", "Pages of this object", &tabs, current))
        }
    }
}

/// Shows a list whose first option is the default. Options are values with their labels.
pub(crate) fn select(address: &Address, name: &str, options: &[(&str, &str)]) -> Markup {
    html! {
        select name=(name) {
            @for (value, label) in options {
                option value=(value) selected[address.get(name) == *value] { (label) }
            }
        }
    }
}

/// Shows the field for the offset or the time of [`Address::position`].
pub(crate) fn position_field(address: &Address) -> Markup {
    html! {
        label.at {
            "Offset or time"
            input name="at" value=(address.get("at")) autocomplete="off"
                placeholder="17, 15m or 2026-01-31T08:00:00Z";
        }
    }
}

pub(crate) fn partition_field(address: &Address, default: &str) -> Markup {
    html! {
        label.short {
            "Partition"
            input name="partition" value=(address.get("partition")) inputmode="numeric"
                placeholder=(default) autocomplete="off";
        }
    }
}

/// Carries the parameters of an address through a form.
pub(crate) fn hidden(address: &Address) -> Markup {
    html! { @for (name, value) in address.parameters() { input type="hidden" name=(name) value=(value); } }
}

/// Shows the button that makes a change, or why it does not.
pub(crate) fn submit(label: &str, is_allowed: bool) -> Markup {
    html! {
        div.actions {
            button.primary disabled[!is_allowed] { (label) }
            @if !is_allowed { span.hint { "Changes need " code { "--allow-changes" } "." } }
        }
    }
}

/// Lists the fields of a spec that have a value, by their names in a resource.
pub(crate) fn settings(texts: &[(&str, &str)], numbers: &[Number]) -> Markup {
    html! {
        dl.fields {
            @for (field, text) in texts.iter().filter(|(_, text)| !text.is_empty()) {
                dt { (field) } dd { (format::visible(text)) }
            }
            @for (limit, value) in numbers {
                @if let Some(value) = value {
                    dt { (limit.path.trim_start_matches("spec.")) } dd { (limit.text(*value)) }
                }
            }
        }
    }
}

/// Shows the reason of a finding in words: `NoConsumers` is "No consumers".
pub(crate) fn reason(finding: &Finding) -> Markup {
    let mut words = String::new();
    for c in finding.reason.chars() {
        if c.is_ascii_uppercase() && !words.is_empty() {
            words.extend([' ', c.to_ascii_lowercase()]);
        } else {
            words.push(c);
        }
    }
    badge(finding.severity.as_str(), &words)
}

/// Shows a finding on the page of its subject.
pub(crate) fn explanation(finding: &Finding) -> Markup {
    html! {
        div class={ "explanation " (finding.severity.as_str()) } {
            p { (reason(finding)) " " strong { (format::sentence(&finding.cause)) } }
            p.hint { (remedy(finding)) }
        }
    }
}

/// Shows a remedy, whose commands are between backticks.
pub(crate) fn remedy(finding: &Finding) -> Markup {
    let text = format::sentence(&finding.remedy);
    html! {
        @for (at, part) in text.split('`').enumerate() {
            @if at.is_multiple_of(2) { (part) } @else { code { (part) } }
        }
    }
}

pub(crate) fn subject(subject: &Subject) -> Markup {
    match subject {
        Subject::Topic(name) | Subject::Subscription(name) => link(subject.kind(), name),
        Subject::Cluster | Subject::Broker(_) => html! { (format::sentence(&subject.to_string())) },
    }
}

/// Returns the most severe finding of each object of a kind, by name.
pub(crate) fn worst<'a>(findings: &'a [Finding], kind: &str) -> HashMap<&'a str, &'a Finding> {
    let own = findings.iter().rev().filter(|finding| finding.subject.kind() == kind);
    own.map(|finding| (finding.subject.name(), finding)).collect()
}
