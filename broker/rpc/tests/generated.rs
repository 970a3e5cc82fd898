//! Compares the book's tables of errors, metrics and limits with the code. `make generate` writes them.

use std::collections::BTreeMap;
use weir_engine::error::{ErrorKind, Retry};
use weir_engine::memory::budget::{ROWS, TOTAL_DEFAULT, TOTAL_MAX, TOTAL_MIN};
use weir_engine::metrics::Metrics;
use weir_proto::limits::{self, Limit};
use weir_rpc::status::code;

#[test]
fn the_error_reference_is_current() {
    let mut meanings = BTreeMap::<_, Vec<_>>::new();
    for kind in ErrorKind::ALL {
        let retry = match kind.retry() {
            Retry::Never => "no",
            Retry::Later => "later",
            Retry::AtLeader => "at the leader",
        };
        let code = format!("`{:?}`", code(*kind));
        meanings.entry((kind.reason(), code, retry)).or_default().push(kind.description().trim());
    }
    let rows = meanings.into_iter().map(|((reason, code, retry), meanings)| {
        [format!("`{reason}`"), code, meanings.join(" "), retry.to_owned()]
    });
    let table = weir_reference::table(["reason", "gRPC code", "meaning", "retry"], rows);
    weir_reference::check("errors.md", "errors", &table);
}

#[test]
fn the_metric_reference_is_current() {
    let all = Metrics::default().descriptions().into_iter();
    let all = all.map(|m| (m.name, m.kind, m.labels, m.help));
    weir_reference::check("metrics.md", "broker", &weir_reference::metrics(all));
}

#[test]
fn the_limit_reference_is_current() {
    let span = |text: &str| if text.is_empty() { String::new() } else { format!("`{text}`") };
    let row = |limit: &Limit| {
        let default = if limit.default > 0 { limit.text(limit.default) } else { String::new() };
        [span(limit.path), span(limit.wire), span(limit.json), limit.bounds(), default]
    };
    let fields = [
        ("field of a Topic", limits::TOPIC),
        ("field of a Subscription", limits::SUBSCRIPTION),
        ("length of a text or list", limits::LENGTHS),
    ]
    .map(|(of, all)| {
        weir_reference::table([of, "API", "JSON", "bounds", "default"], all.iter().map(row))
    });
    weir_reference::check("limits.md", "fields", &fields.concat());

    let totals = [TOTAL_MIN, TOTAL_DEFAULT, TOTAL_MAX];
    let pools = ROWS.iter().map(|pool| {
        let [min, default, max] = totals.map(|total| (pool.bytes(total) >> 20).to_string());
        [span(pool.name), min, default, max, pool.about.trim().to_owned()]
    });
    let [min, default, max] = totals.map(|total| limits::RETENTION_BYTES.text(total as u64));
    let table = weir_reference::table(["pool", &min, &default, &max, "holds"], pools);
    weir_reference::check("limits.md", "memory", &table);
    weir_reference::check_constants("limits.md");
}
