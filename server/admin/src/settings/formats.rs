//! How a settings file writes values that TOML has no type for.

use std::fmt::Display;
use std::str::FromStr;

use holdfast_cluster::command::DirectoryLeases;
use holdfast_proto::types::Sid;
use holdfast_system::size::{format_size, parse_size};
use ipnet::IpNet;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::policy_values::parse_network;

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub fn serialize_display<T: Display, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

pub fn deserialize_from_str<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: FromStr<Err: Display>,
    D: Deserializer<'de>,
{
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}

/// A mode as a string of octal digits. A TOML number would be read as decimal.
pub mod octal {
    use super::*;

    pub fn serialize<S: Serializer>(mode: &Option<u32>, serializer: S) -> Result<S::Ok, S::Error> {
        mode.map(|mode| format!("{mode:04o}")).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<u32>, D::Error> {
        let mode = u32::from_str_radix(&String::deserialize(deserializer)?, 8);
        mode.map(Some).map_err(|_| D::Error::custom("write a mode in octal, such as \"0660\""))
    }
}

/// [`DirectoryLeases`] by its name.
pub mod lease_rule {
    use super::*;

    pub fn serialize<S: Serializer>(
        rule: &DirectoryLeases,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(rule.name())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<DirectoryLeases, D::Error> {
        DirectoryLeases::from_name(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("write \"auto\", \"always\" or \"never\""))
    }
}

/// Bytes as hexadecimal digits.
pub mod hex_bytes {
    use super::*;

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer
            .serialize_str(&bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(deserializer)?;
        let byte = |digits: &[u8]| {
            let digits =
                std::str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?;
            (digits.len() == 2).then(|| u8::from_str_radix(digits, 16).ok())?
        };
        let bytes: Option<Vec<u8>> = text.as_bytes().chunks(2).map(byte).collect();
        bytes.ok_or_else(|| D::Error::custom("keys are written as pairs of hexadecimal digits"))
    }
}

/// Bytes of a password's hash as hexadecimal digits.
pub mod hex {
    use super::*;

    pub fn serialize<S: Serializer>(
        hash: &Option<[u8; 16]>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        hash.map(|hash| format!("{:032x}", u128::from_be_bytes(hash))).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<[u8; 16]>, D::Error> {
        let text = String::deserialize(deserializer)?;
        let digits = text.len() == 32 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = digits.then(|| u128::from_str_radix(&text, 16).ok()).flatten();
        number
            .map(|number| Some(number.to_be_bytes()))
            .ok_or_else(|| D::Error::custom("a password's hash has 32 hexadecimal digits"))
    }
}

pub mod optional_sid {
    use super::*;

    pub fn serialize<S: Serializer>(sid: &Option<Sid>, serializer: S) -> Result<S::Ok, S::Error> {
        sid.as_ref().map(Sid::to_string).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Sid>, D::Error> {
        deserialize_from_str(deserializer).map(Some)
    }
}

/// A number of bytes as a string with a unit.
pub mod size {
    use super::*;

    pub fn serialize<S: Serializer>(bytes: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
        bytes.map(format_size).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<u64>, D::Error> {
        parse_size(&String::deserialize(deserializer)?).map(Some).map_err(D::Error::custom)
    }
}

pub mod networks {
    use super::*;

    pub fn serialize<S: Serializer>(networks: &[IpNet], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(networks.iter().map(IpNet::to_string))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<IpNet>, D::Error> {
        let texts = Vec::<String>::deserialize(deserializer)?;
        texts.iter().map(|text| parse_network(text).map_err(D::Error::custom)).collect()
    }
}
