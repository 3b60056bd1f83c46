//! A minimal JSON writer, for output that programs read.

use std::fmt;

use holdfast_host::audit::write_json_string;

/// A JSON value.
pub enum Json {
    Null,
    True,
    False,
    Number(u64),
    /// A number that is printed with three decimals. It must be finite.
    Decimal(f64),
    Text(String),
    List(Vec<Json>),
    /// An object, with its fields in this order.
    Record(Vec<(&'static str, Json)>),
}

impl From<bool> for Json {
    fn from(value: bool) -> Json {
        if value { Json::True } else { Json::False }
    }
}

impl From<u64> for Json {
    fn from(value: u64) -> Json {
        Json::Number(value)
    }
}

impl From<u32> for Json {
    fn from(value: u32) -> Json {
        Json::Number(value.into())
    }
}

impl From<&str> for Json {
    fn from(value: &str) -> Json {
        Json::Text(value.to_owned())
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Json::Null => f.write_str("null"),
            Json::True => f.write_str("true"),
            Json::False => f.write_str("false"),
            Json::Number(number) => write!(f, "{number}"),
            Json::Decimal(number) => write!(f, "{number:.3}"),
            Json::Text(text) => write_json_string(f, text),
            Json::List(values) => {
                f.write_str("[")?;
                for (index, value) in values.iter().enumerate() {
                    write!(f, "{}{value}", if index > 0 { ", " } else { "" })?;
                }
                f.write_str("]")
            }
            Json::Record(fields) => {
                f.write_str("{")?;
                for (index, (name, value)) in fields.iter().enumerate() {
                    f.write_str(if index > 0 { ", " } else { "" })?;
                    write_json_string(f, name)?;
                    write!(f, ": {value}")?;
                }
                f.write_str("}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_text_is_escaped() {
        let value = Json::Record(vec![
            ("name", Json::from("a \"b\" \\ \n")),
            ("up", Json::from(true)),
            ("load", Json::Decimal(0.5)),
            ("list", Json::List(vec![Json::from(1u64), Json::Null])),
        ]);
        assert_eq!(
            value.to_string(),
            r#"{"name": "a \"b\" \\ \u000a", "up": true, "load": 0.500, "list": [1, null]}"#
        );
    }
}
