//! The frame around every page.

use super::format;
use super::parts::alert;
use crate::failure::Failure;
use crate::notices::Notice;
use crate::visit::Visit;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse as _, Response};
use maud::{DOCTYPE, Markup, html};
use weir_admin::findings::Severity;

pub(crate) const READ_ONLY: &str = "this console is read-only; start it with --allow-changes";

/// An entry of the navigation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) title: &'static str,
    pub(crate) path: &'static str,
}

pub(crate) const OVERVIEW: Section = Section { title: "Overview", path: "/" };
pub(crate) const TOPICS: Section = Section { title: "Topics", path: "/topics" };
pub(crate) const SUBSCRIPTIONS: Section =
    Section { title: "Subscriptions", path: "/subscriptions" };
pub(crate) const EXCHANGES: Section = Section { title: "Exchanges", path: "/exchanges" };
pub(crate) const GROUPS: Section = Section { title: "Groups", path: "/groups" };
pub(crate) const TRANSACTIONS: Section = Section { title: "Transactions", path: "/transactions" };
pub(crate) const DEAD_LETTERS: Section = Section { title: "Dead letters", path: "/dead-letters" };

pub(crate) struct Page {
    title: String,
    section: Option<Section>,
    status: StatusCode,
    /// True if the browser fetches the page again and again.
    is_live: bool,
    body: Markup,
}

impl Page {
    pub(crate) fn new(section: Section, title: &str, body: Markup) -> Self {
        let title = format::visible(title);
        Self { title, section: Some(section), status: StatusCode::OK, is_live: false, body }
    }

    pub(crate) fn live(self) -> Self {
        Self { is_live: true, ..self }
    }

    /// Ends a page with the result of its form, or with the reason why there is none.
    pub(crate) fn followed_by(self, result: Result<Markup, Failure>) -> Self {
        let status = result.as_ref().map_or_else(|failure| failure.status, |_| self.status);
        let rest = result.unwrap_or_else(|failure| alert("critical", &failure.message));
        Self { status, body: html! { (self.body) (rest) }, ..self }
    }

    pub(crate) fn failed(failure: &Failure) -> Self {
        let title = failure.status.canonical_reason().unwrap_or("Error");
        let body = html! { h1 { (title) } (alert("critical", &failure.message)) };
        Self { section: None, status: failure.status, ..Self::new(OVERVIEW, title, body) }
    }

    pub(crate) fn respond(self, visit: &Visit) -> Response {
        let is_live = self.is_live || matches!(visit.notice, Some(Notice::Running(_)));
        let findings = visit.view().findings.iter();
        let problems = findings.filter(|finding| finding.severity != Severity::Note).count();
        let title = match problems {
            _ if visit.latest.error.is_some() => format!("(!) {}", self.title),
            0 => self.title,
            _ => format!("({problems}) {}", self.title),
        };
        let body = html! {
            a.skip href="#main" { "Skip to the content" }
            header.bar {
                a.brand href="/" { img src="/assets/icon.svg" alt="" width="24" height="24"; "Weir" }
                nav aria-label="Sections" {
                    @for section in [OVERVIEW, TOPICS, SUBSCRIPTIONS, EXCHANGES, GROUPS, TRANSACTIONS, DEAD_LETTERS] {
                        a href=(section.path)
                            aria-current=[(self.section == Some(section)).then_some("page")] {
                            (section.title)
                        }
                    }
                }
                div.tools {
                    @if !visit.allows_changes() {
                        span.badge title=(format::sentence(READ_ONLY)) { "Read-only" }
                    }
                    @if is_live {
                        button.quiet id="live" type="button" aria-pressed="true"
                            title="Pause or resume the updates" { "Live" }
                    }
                    button.quiet id="theme" type="button" aria-label="Switch between light and dark" {}
                }
            }
            div.alert.critical id="offline" role="alert" hidden {}
            main id="main" tabindex="-1" data-live[is_live] {
                div.banners { (banners(visit)) }
                (self.body)
            }
        };
        (self.status, Html(document(&title, &body).into_string())).into_response()
    }
}

fn banners(visit: &Visit) -> Markup {
    let taken_ms = visit.view().survey.taken_ms;
    let shown = match taken_ms {
        0 => String::new(),
        _ => format!(" These figures are from {}.", format::time(taken_ms)),
    };
    html! {
        @if let Some(error) = &visit.latest.error {
            (alert("critical", &format!("The cluster cannot be read: {error}.{shown}")))
        }
        @match &visit.notice {
            Some(Notice::Running(text)) => { (alert("note", text)) }
            Some(Notice::Done(text)) => { (alert("good", text)) }
            Some(Notice::Failed(text)) => { (alert("critical", text)) }
            None => {}
        }
    }
}

fn document(title: &str, body: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Weir" }
                link rel="icon" href="/assets/icon.svg";
                link rel="stylesheet" href="/assets/console.css";
                script src="/assets/theme.js" {}
                script type="module" src="/assets/console.js" {}
            }
            body { (body) }
        }
    }
}

/// Returns the page for a browser without the token. It says nothing about the cluster.
pub(crate) fn sign_in(was_wrong: bool) -> Markup {
    let body = html! {
        main.sign-in {
            form.card.stack method="post" action="/" {
                h1.brand { img src="/assets/icon.svg" alt="" width="32" height="32"; "Weir" }
                p.hint { "Open the address that the console has printed, or enter its token." }
                @if was_wrong { (alert("critical", "This is not the token of this console.")) }
                label { "Token" input type="password" name="token" required autofocus; }
                button.primary { "Sign in" }
            }
        }
    };
    document("Sign in", &body)
}
