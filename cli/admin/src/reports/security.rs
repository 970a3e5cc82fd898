//! The lists of grants, policies, users and token issuers.

use crate::reports::Report;
use crate::table::{Column, Layout, Table};
use crate::words;
use serde::Serialize;
use weir_proto::v1;

/// The result of `weir access who-can`.
#[derive(Serialize)]
pub struct GrantList<'a>(Vec<GrantRow<'a>>);

#[derive(Serialize)]
struct GrantRow<'a> {
    subject: &'a str,
    rule: &'a str,
}

impl<'a> GrantList<'a> {
    pub fn new(grants: &'a [v1::Grant]) -> Self {
        let rows =
            grants.iter().map(|grant| GrantRow { subject: &grant.subject, rule: &grant.rule });
        Self(rows.collect())
    }
}

impl Report for GrantList<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let mut table = Table::new([Column::left("SUBJECT", 50), Column::unpadded("RULE")]);
        for row in &self.0 {
            table.add_row(&[&row.subject, &row.rule]);
        }
        table.lines(layout)
    }
}

/// The result of `weir policy list` and `weir user list`.
#[derive(Serialize)]
pub struct ObjectList<'a>(Vec<ObjectRow<'a>>);

#[derive(Serialize)]
struct ObjectRow<'a> {
    name: &'a str,
    declared: bool,
}

impl<'a> ObjectList<'a> {
    pub fn new(objects: &'a [v1::OwnedName]) -> Self {
        let rows = objects
            .iter()
            .map(|object| ObjectRow { name: &object.name, declared: !object.owner_uid.is_empty() });
        Self(rows.collect())
    }
}

impl Report for ObjectList<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let mut table = Table::new([Column::left("NAME", 50), Column::unpadded("DECLARED")]);
        for row in &self.0 {
            table.add_row(&[&row.name, &words::yes_no(row.declared)]);
        }
        table.lines(layout)
    }
}

/// The result of `weir issuer list`.
#[derive(Serialize)]
pub struct IssuerList<'a>(Vec<IssuerRow<'a>>);

#[derive(Serialize)]
struct IssuerRow<'a> {
    name: &'a str,
    iss: &'a str,
    audiences: &'a [String],
    keys: usize,
}

impl<'a> IssuerList<'a> {
    pub fn new(issuers: &'a [v1::Issuer]) -> Self {
        let rows = issuers.iter().map(|issuer| IssuerRow {
            name: &issuer.name,
            iss: &issuer.issuer,
            audiences: &issuer.audiences,
            keys: issuer.keys.len(),
        });
        Self(rows.collect())
    }
}

impl Report for IssuerList<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let mut table = Table::new([
            Column::left("NAME", 20),
            Column::left("KEYS", 5),
            Column::unpadded("ISS"),
        ]);
        for row in &self.0 {
            table.add_row(&[&row.name, &row.keys, &row.iss.escape_debug()]);
        }
        table.lines(layout)
    }
}
