//! Lays out text in columns.

use comfy_table::{CellAlignment, presets};
use std::fmt::Display;
use weir_stderr::output;

/// How the columns of a table get their widths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// For terminals: each column is as wide as its widest cell.
    Fitted,
    /// For pipes, where scripts rely on the positions: each column has its declared width, and a
    /// longer cell shifts the rest of its row.
    Fixed,
}

/// The title and alignment of a column, and its width in [`Layout::Fixed`].
#[derive(Clone, Copy)]
pub struct Column {
    title: &'static str,
    width: usize,
    alignment: CellAlignment,
}

impl Column {
    pub fn left(title: &'static str, width: usize) -> Self {
        Self { title, width, alignment: CellAlignment::Left }
    }

    pub fn right(title: &'static str, width: usize) -> Self {
        Self { title, width, alignment: CellAlignment::Right }
    }

    pub fn unpadded(title: &'static str) -> Self {
        Self::left(title, 0)
    }

    fn pad(&self, cell: &str) -> String {
        let width = self.width;
        match self.alignment {
            CellAlignment::Right => format!("{cell:>width$}"),
            _ => format!("{cell:<width$}"),
        }
    }
}

/// Rows below a header, without borders.
pub struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(columns: impl IntoIterator<Item = Column>) -> Self {
        Self { columns: Vec::from_iter(columns), rows: Vec::new() }
    }

    pub fn add_row(&mut self, cells: &[&dyn Display]) {
        debug_assert_eq!(cells.len(), self.columns.len());
        self.rows.push(cells.iter().map(ToString::to_string).collect());
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the header and the rows.
    pub fn lines(self, layout: Layout) -> Vec<String> {
        match layout {
            Layout::Fitted => self.fitted_lines(),
            Layout::Fixed => self.fixed_lines(),
        }
    }

    fn fitted_lines(self) -> Vec<String> {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(self.columns.iter().map(|column| column.title));
        for row in self.rows {
            table.add_row(Vec::from_iter(row.into_iter().map(escaped_cell)));
        }

        for (fitted, column) in table.column_iter_mut().zip(&self.columns) {
            fitted.set_padding((0, 2)).set_cell_alignment(column.alignment);
        }
        table.lines().map(|line| line.trim_end().to_owned()).collect()
    }

    fn fixed_lines(self) -> Vec<String> {
        let titles = Vec::from_iter(self.columns.iter().map(|column| column.pad(column.title)));
        let mut lines = vec![titles.join(" ").trim_end().to_owned()];

        for row in &self.rows {
            let cells = self.columns.iter().zip(row).map(|(column, cell)| column.pad(cell));
            lines.push(Vec::from_iter(cells).join(" "));
        }
        lines
    }
}

/// Escapes control characters before a cell is measured, so that they cannot break or shift its row.
fn escaped_cell(cell: String) -> String {
    output::escaped(cell).replace('\n', r"\n").replace('\t', r"\t")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table =
            Table::new([Column::left("NAME", 5), Column::right("LAG", 4), Column::unpadded("")]);
        table.add_row(&[&"注文", &7, &""]);
        table.add_row(&[&"invoices", &12, &"x"]);
        table
    }

    #[test]
    fn long_names_and_wide_characters_shift_no_row_on_a_terminal() {
        let expected = ["NAME      LAG", "注文        7", "invoices   12  x"];
        assert_eq!(table().lines(Layout::Fitted), expected);
    }

    #[test]
    fn a_row_in_a_pipe_does_not_depend_on_the_other_rows() {
        let expected = ["NAME   LAG", "注文       7 ", "invoices   12 x"];
        assert_eq!(table().lines(Layout::Fixed), expected);
    }

    #[test]
    fn control_characters_break_no_row_on_a_terminal() {
        let lines = |layout| {
            let mut table = Table::new(["KEY", "TO"].map(Column::unpadded));
            table.add_row(&[&"a\nb\t\x1b", &"x"]);
            table.lines(layout)
        };

        assert_eq!(lines(Layout::Fitted), ["KEY           TO", r"a\nb\t\u001b  x"]);
        assert_eq!(lines(Layout::Fixed), ["KEY TO", "a\nb\t\x1b x"]);
    }
}
