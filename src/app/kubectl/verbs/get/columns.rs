//! `-o custom-columns`: a table whose columns are JSONPath expressions.
//! <https://kubernetes.io/docs/reference/kubectl/#custom-columns>

use crate::print::object_format::{FormatError, read_template};
use crate::print::table::render;
use coracle_object::json_path::{Template, go_text};
use serde_json::Value;

/// The table's columns: headers with the paths of their values.
#[derive(Debug, Clone, PartialEq)]
pub struct CustomColumns(Vec<(String, Template)>);

impl CustomColumns {
    /// Parses `NAME:.metadata.name,IMAGE:.spec.image`.
    pub fn parse(text: &str) -> Result<CustomColumns, FormatError> {
        if text.is_empty() {
            return Err(FormatError::Columns(
                "custom-columns format specified but no custom columns given".to_owned(),
            ));
        }
        let columns = text.split(',').map(|column| {
            let (header, path) = column.split_once(':').ok_or_else(|| {
                FormatError::Columns(format!(
                    "unexpected custom-columns spec: {column}, expected <header>:<json-path-expr>"
                ))
            })?;
            parse_column(header, path)
        });
        columns.collect::<Result<_, _>>().map(CustomColumns)
    }

    /// Reads a file with two lines: the headers and the paths, separated by spaces.
    pub fn read(path: &str) -> Result<CustomColumns, FormatError> {
        let text = read_template(path)?;
        let mut lines = text.lines();
        let mut words = |what: &str| {
            let line = lines.next().ok_or_else(|| {
                FormatError::Columns(format!("invalid template, missing {what} line. Expected format is one line of space separated headers, one line of space separated column specs"))
            })?;
            Ok(line.split_whitespace().collect::<Vec<_>>())
        };
        let (headers, paths) = (words("header")?, words("spec")?);
        if headers.len() != paths.len() {
            return Err(FormatError::Columns(format!(
                "number of headers ({}) and field specifications ({}) don't match",
                headers.len(),
                paths.len()
            )));
        }
        let columns = headers.into_iter().zip(paths);
        let columns = columns.map(|(header, path)| parse_column(header, path));
        columns.collect::<Result<_, _>>().map(CustomColumns)
    }

    fn headers(&self) -> Vec<String> {
        self.0.iter().map(|(header, _)| header.clone()).collect()
    }

    fn row(&self, object: &Value) -> Result<Vec<String>, anyhow::Error> {
        let cells = self.0.iter().map(|(_, path)| {
            let values = path.find(object).map_err(anyhow::Error::msg)?;
            if values.is_empty() {
                return Ok("<none>".to_owned());
            }
            let texts: Vec<String> = values.into_iter().map(go_text).collect();
            Ok(texts.join(","))
        });
        cells.collect()
    }
}

fn parse_column(header: &str, path: &str) -> Result<(String, Template), FormatError> {
    let path = Template::parse_path(path).map_err(FormatError::Columns)?;
    Ok((header.to_owned(), path))
}

/// Prints rows. Remembers the widths, so that later rows of a watch are aligned.
#[derive(Debug, Default)]
pub struct ColumnsPrinter {
    widths: Vec<usize>,
    headed: bool,
}

impl ColumnsPrinter {
    pub fn print(
        &mut self,
        columns: &CustomColumns,
        headers: bool,
        objects: &[Value],
    ) -> Result<String, anyhow::Error> {
        let mut lines = Vec::with_capacity(objects.len() + 1);
        if headers && !self.headed {
            lines.push(columns.headers());
            self.headed = true;
        }
        for object in objects {
            lines.push(columns.row(object)?);
        }
        Ok(render(&lines, &mut self.widths))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn columns_show_their_paths() {
        let columns = "NAME:.metadata.name,PORTS:{.ports[*]},NOTHING:nothing,ALL:.metadata";
        let columns = CustomColumns::parse(columns).unwrap();
        let object = json!({"metadata": {"name": "web"}, "ports": [80, 443]});
        let mut printer = ColumnsPrinter::default();
        assert_eq!(
            printer
                .print(&columns, true, std::slice::from_ref(&object))
                .unwrap(),
            "NAME   PORTS    NOTHING   ALL\nweb    80,443   <none>    map[name:web]\n"
        );
        assert_eq!(
            printer.print(&columns, true, &[object]).unwrap(),
            "web    80,443   <none>    map[name:web]\n"
        );
        for wrong in ["", "NAME", "NAME:", "NAME:{.a}{.b}", "A:.a,"] {
            assert!(CustomColumns::parse(wrong).is_err(), "{wrong}");
        }
    }
}
