//! JSON output for programs. Print it with this module, not with `Display`, which leaves some
//! control characters unescaped.

use std::io;

use serde::Serialize;
use serde_json::ser::Formatter;
use serde_json::{Serializer, Value};

/// Prints a value as one line.
pub fn print(value: &Value) {
    println!("{}", to_string(value));
}

/// Formats a value as one line, with the fields of objects in insertion order.
pub fn to_string(value: &Value) -> String {
    let mut serializer = Serializer::with_formatter(Vec::new(), LineFormatter);
    value.serialize(&mut serializer).expect("writing to a Vec cannot fail");
    String::from_utf8(serializer.into_inner()).expect("JSON is UTF-8")
}

/// Converts a list element by element.
pub fn array<T>(items: &[T], to_json: impl Fn(&T) -> Value) -> Value {
    items.iter().map(to_json).collect()
}

/// Maps 0, which stands for a missing number in the admin protocol, to null.
pub fn nonzero(number: u64) -> Option<u64> {
    (number != 0).then_some(number)
}

/// Maps the empty string, which stands for a missing one in the admin protocol, to null.
pub fn nonempty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// Writes a space after each separator, three decimals, and no raw control character.
struct LineFormatter;

impl Formatter for LineFormatter {
    fn begin_array_value<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        first: bool,
    ) -> io::Result<()> {
        writer.write_all(if first { b"" } else { b", " })
    }

    fn begin_object_key<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        first: bool,
    ) -> io::Result<()> {
        self.begin_array_value(writer, first)
    }

    fn begin_object_value<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        writer.write_all(b": ")
    }

    fn write_f64<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        write!(writer, "{value:.3}")
    }

    /// Escapes DEL, the C1 controls and those of the text direction. JSON allows them, but they would act on a terminal.
    fn write_string_fragment<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        fragment.chars().try_for_each(|c| match holdfast_system::input::acts_on_display(c) {
            true => write!(writer, "\\u{:04x}", u32::from(c)),
            false => write!(writer, "{c}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_text_is_escaped() {
        let value = json!({
            "name": "a \"b\" \\ \n \u{1b} \u{7f} \u{9b} \u{202e} ä",
            "up": true,
            "load": 0.5,
            "list": [1, null],
        });
        assert_eq!(
            to_string(&value),
            r#"{"name": "a \"b\" \\ \n \u001b \u007f \u009b \u202e ä", "up": true, "load": 0.500, "list": [1, null]}"#
        );
    }
}
