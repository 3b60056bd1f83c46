//! The section `[metrics]`: where monitoring systems scrape this node.

use std::fmt;
use std::net::SocketAddr;

use super::problem::{InvalidSetting, invalid_setting};
use super::quoted;
use super::reader::{ConfigSection, OptionalSection};

/// A shorter token could be guessed.
const TOKEN_MIN: usize = 16;

/// Where metrics are served, and to whom.
#[derive(Clone, PartialEq, Eq)]
pub struct MetricsSettings {
    pub listen: SocketAddr,
    /// Only requests with this token get metrics.
    pub token: String,
}

impl MetricsSettings {
    /// Reads the section. `None` if it is invalid, which is recorded in the document.
    pub(super) fn read(section: &ConfigSection<'_>) -> Option<OptionalSection<MetricsSettings>> {
        if section.is_absent("listen") && section.is_absent("token") {
            section.reject_unknown_keys();
            return Some(OptionalSection::Absent);
        }
        let listen = section.required("listen", |value| value.address());
        let token = section.required("token", |value| token(value.text()?));
        section.reject_unknown_keys();
        Some(OptionalSection::Valid(MetricsSettings { listen: listen?, token: token? }))
    }

    pub(super) fn to_toml(&self) -> String {
        format!("\n[metrics]\nlisten = \"{}\"\ntoken = {}\n", self.listen, quoted(&self.token))
    }
}

impl fmt::Debug for MetricsSettings {
    /// Leaves out the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MetricsSettings").field("listen", &self.listen).finish_non_exhaustive()
    }
}

/// Checks a token, which is sent in the header of a request.
fn token(text: String) -> Result<String, InvalidSetting> {
    let is_valid = text.len() >= TOKEN_MIN && text.bytes().all(|byte| byte.is_ascii_graphic());
    match is_valid {
        true => Ok(text),
        false => Err(invalid_setting!(
            "a token has at least {TOKEN_MIN} characters and no spaces: `openssl rand -hex 16` makes one"
        )),
    }
}
