//! Parses the replies of Ceph's daemons, which are not quite JSON.

use serde::de::DeserializeOwned;

use crate::fence::error::{FenceMethodError, method_error};

/// How Ceph prints numbers that JSON lacks. Ceph 18.2.0 to 18.2.4 does so for the read balance of a pool.
const NON_FINITE_NUMBERS: [&str; 4] = ["inf", "-inf", "nan", "-nan"];

/// Reads the first JSON value. `osd blocklist ls` prints a second one, with address ranges.
pub(super) fn parse_reply<T: DeserializeOwned>(
    output: &str,
    command: &str,
) -> Result<T, FenceMethodError> {
    T::deserialize(&mut serde_json::Deserializer::from_str(&replace_non_finite_numbers(output)))
        .map_err(|error| method_error!("cannot read Ceph's reply to {command}: {error}"))
}

/// Writes `null` for each of them. Strings stay as they are.
fn replace_non_finite_numbers(mut rest: &str) -> String {
    let mut json = String::with_capacity(rest.len());
    let mut is_in_string = false;
    let mut is_escaped = false;
    while let Some(character) = rest.chars().next() {
        if !is_in_string
            && let Some(after) = NON_FINITE_NUMBERS.iter().find_map(|word| rest.strip_prefix(word))
        {
            json.push_str("null");
            rest = after;
            continue;
        }
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        json.push(character);
        rest = &rest[character.len_utf8()..];
    }
    json
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn non_finite_numbers_become_null_outside_of_strings() {
        let output = r#"{"info":[inf,-inf, nan,-nan,-1],"a\":inf":"ü\\","b":inf}"#;
        let expected = json!({"info": [null, null, null, null, -1], "a\":inf": "ü\\", "b": null});
        assert_eq!(parse_reply::<Value>(output, "test"), Ok(expected));
        assert!(parse_reply::<u32>("inf", "test").is_err(), "no number is made up");
    }
}
