//! Tables that are searched, sorted and divided into pages by the parameters `q`, `sort`, `order`
//! and `page`. Only the rows of one page are rendered.

use super::format;
use super::parts::hidden;
use crate::address::Address;
use crate::failure::Failure;
use maud::{Markup, html};
use std::rc::Rc;

/// Number of rows of a page.
const ROWS_MAX: usize = 50;

enum Order<'a, T> {
    None,
    Name(fn(&T) -> &str),
    Number(Box<dyn Fn(&T) -> f64 + 'a>),
}

struct Column<'a, T> {
    title: &'static str,
    order: Order<'a, T>,
    cell: Box<dyn Fn(&T) -> Markup + 'a>,
    /// True if a narrow screen omits it.
    is_minor: bool,
}

impl<T> Column<'_, T> {
    fn class(&self) -> Option<&'static str> {
        match (&self.order, self.is_minor) {
            (Order::Number(_), true) => Some("number minor"),
            (Order::Number(_), false) => Some("number"),
            (_, is_minor) => is_minor.then_some("minor"),
        }
    }
}

pub(crate) struct Table<'a, T> {
    /// What the rows are, in the plural.
    label: &'static str,
    rows: Vec<T>,
    columns: Vec<Column<'a, T>>,
}

impl<'a, T: 'a> Table<'a, T> {
    pub(crate) fn new(label: &'static str, rows: Vec<T>) -> Self {
        Self { label, rows, columns: Vec::new() }
    }

    fn with(
        mut self,
        title: &'static str,
        order: Order<'a, T>,
        cell: impl Fn(&T) -> Markup + 'a,
    ) -> Self {
        self.columns.push(Column { title, order, cell: Box::new(cell), is_minor: false });
        self
    }

    /// Adds the column that is searched.
    pub(crate) fn name(
        self,
        title: &'static str,
        name: fn(&T) -> &str,
        cell: impl Fn(&T) -> Markup + 'a,
    ) -> Self {
        self.with(title, Order::Name(name), cell)
    }

    pub(crate) fn text(self, title: &'static str, cell: impl Fn(&T) -> Markup + 'a) -> Self {
        self.with(title, Order::None, cell)
    }

    pub(crate) fn number(
        self,
        title: &'static str,
        value: impl Fn(&T) -> f64 + 'a,
        write: fn(f64) -> String,
    ) -> Self {
        let value = Rc::new(value);
        let key = value.clone();
        self.ranked(title, move |row| key(row), move |row| html! { (write(value(row))) })
    }

    /// Adds a column that is sorted by a number, and shows something else.
    pub(crate) fn ranked(
        self,
        title: &'static str,
        value: impl Fn(&T) -> f64 + 'a,
        cell: impl Fn(&T) -> Markup + 'a,
    ) -> Self {
        self.with(title, Order::Number(Box::new(value)), cell)
    }

    /// Omits the last column on narrow screens.
    pub(crate) fn minor(mut self) -> Self {
        if let Some(last) = self.columns.last_mut() {
            last.is_minor = true;
        }
        self
    }

    /// Shows the first rows in their given order.
    pub(crate) fn first(self, count: usize) -> Markup {
        let head = html! {
            @for column in &self.columns { th scope="col" class=[column.class()] { (column.title) } }
        };
        self.render(head, &self.rows[..count.min(self.rows.len())], "")
    }

    /// Shows the page of an address. Unless it says otherwise, the rows are sorted by the column
    /// with the title `sort`. Numbers descend by default.
    pub(crate) fn paged(mut self, address: &Address, sort: &str) -> Result<Markup, Failure> {
        let searched = self.columns.iter().find_map(|column| match column.order {
            Order::Name(name) => Some(name),
            _ => None,
        });
        let wanted = address.get("q").trim().to_lowercase();
        if let Some(name) = searched.filter(|_| !wanted.is_empty()) {
            self.rows.retain(|row| name(row).to_lowercase().contains(&wanted));
        }
        let sort = Some(address.get("sort")).filter(|title| !title.is_empty()).unwrap_or(sort);
        let descends = self.sort(sort, address.get("order"));
        let (rows, pager) = page_of(&self.rows, address, self.label)?;
        let head = html! {
            @for column in &self.columns {
                @let state = descends.filter(|_| column.title == sort);
                @let order = state.map_or("", |descends| if descends { "asc" } else { "desc" });
                @let sorted = address.without(&["page"]).with("sort", column.title);
                th scope="col" class=[column.class()]
                    aria-sort=[state.map(|down| if down { "descending" } else { "ascending" })] {
                    @if matches!(column.order, Order::None) { (column.title) }
                    @else { a href=(sorted.with("order", order)) { (column.title) } }
                }
            }
        };
        Ok(html! {
            @if searched.is_some() {
                form.search role="search" action=(address.path()) {
                    input type="search" name="q" value=(address.get("q")) autocomplete="off"
                        aria-label={ "Search " (self.label) } placeholder={ "Search " (self.label) };
                    (hidden(&address.without(&["q", "page"])))
                }
            }
            (self.render(head, rows, if wanted.is_empty() { "" } else { " match" }))
            (pager)
        })
    }

    /// Sorts the rows, and returns whether they descend. Equal rows keep their order.
    fn sort(&mut self, title: &str, order: &str) -> Option<bool> {
        let column = self.columns.iter().find(|column| column.title == title)?;
        let is_number = matches!(column.order, Order::Number(_));
        let descends = order == "desc" || order != "asc" && is_number;
        self.rows.sort_by(|a, b| {
            let (a, b) = if descends { (b, a) } else { (a, b) };
            match &column.order {
                Order::None => std::cmp::Ordering::Equal,
                Order::Name(name) => name(a).cmp(name(b)),
                // `max` puts unknown numbers below all others.
                Order::Number(value) => value(a).max(f64::MIN).total_cmp(&value(b).max(f64::MIN)),
            }
        });
        Some(descends)
    }

    fn render(&self, head: Markup, rows: &[T], verb: &str) -> Markup {
        html! {
            div.scroll {
                @if rows.is_empty() { p.empty { "No " (self.label) (verb) "." } }
                @else {
                    table aria-label=(format::sentence(self.label)) {
                        thead { tr { (head) } }
                        tbody {
                            @for row in rows {
                                tr { @for column in &self.columns {
                                    td class=[column.class()] { ((column.cell)(row)) }
                                } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Returns the rows of the parameter `page`, and the links to the neighbouring pages.
pub(crate) fn page_of<'r, T>(
    rows: &'r [T],
    address: &Address,
    label: &str,
) -> Result<(&'r [T], Markup), Failure> {
    let pages = rows.len().div_ceil(ROWS_MAX).max(1);
    let page = address.number::<usize>("page")?.unwrap_or(1).clamp(1, pages);
    let shown = (page - 1) * ROWS_MAX..rows.len().min(page * ROWS_MAX);
    let [first, last, all] =
        [shown.start + 1, shown.end, rows.len()].map(|number| format::count(number as f64));
    let pager = html! {
        @if pages > 1 {
            nav.pager aria-label="Pages" {
                span.hint { (first) "–" (last) " of " (all) " " (label) }
                @if page > 1 { a.button href=(address.with("page", page - 1)) { "Previous" } }
                @if page < pages { a.button href=(address.with("page", page + 1)) { "Next" } }
            }
        }
    };
    Ok((&rows[shown], pager))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the names on a page of 120 rows, of which the first has no number.
    fn names(query: &str) -> Vec<String> {
        let row = |n: u32| (format!("Row-{n:03}"), if n == 0 { f64::NAN } else { n.into() });
        let table = Table::new("rows", (0..120).map(row).collect::<Vec<(String, f64)>>())
            .name("Name", |row| row.0.as_str(), |row| html! { "[" (row.0) "]" })
            .number("Size", |row| row.1, format::count);
        let page = table.paged(&Address::parse("/", query.as_bytes()), "Name").unwrap();
        let text = page.into_string();
        text.split('[').skip(1).map(|rest| rest[..7].to_owned()).collect()
    }

    #[test]
    fn rows_are_searched_then_sorted_then_divided_into_pages() {
        assert_eq!((names("").len(), &names("page=2")[0][..]), (50, "Row-050"));
        assert_eq!(names("page=99").len(), 20, "a page that has gone shows the last one");
        assert_eq!(names("q=row-11&sort=Size")[..2], ["Row-119", "Row-118"]);
        assert_eq!(names("sort=Size&page=3").last().unwrap(), "Row-000");
        assert_eq!(names("sort=Size&order=asc")[..2], ["Row-000", "Row-001"]);
        assert!(names("q=none").is_empty());
    }
}
