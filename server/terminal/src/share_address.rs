//! Servers, share and user as people write them for a client: `//SERVER[:PORT]/SHARE`.

use std::fmt;

use anyhow::{Context, anyhow, bail};

/// Port of SMB.
const SMB_PORT: u16 = 445;

/// A server, as the user has named it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerAddress {
    /// Name or IP address.
    pub host: String,
    pub port: u16,
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.host.contains(':'), self.port) {
            (true, port) => write!(f, "[{}]:{port}", self.host),
            (false, SMB_PORT) => f.write_str(&self.host),
            (false, port) => write!(f, "{}:{port}", self.host),
        }
    }
}

/// A share, and the servers that offer it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareAddress {
    pub servers: Vec<ServerAddress>,
    pub share: String,
}

impl ShareAddress {
    /// Parses `//SERVER[:PORT][,SERVER[:PORT]...]/SHARE`. Backslashes and `smb://` are accepted,
    /// too.
    pub fn parse(text: &str) -> anyhow::Result<ShareAddress> {
        let usage = || {
            anyhow!(
                "write server and share as //SERVER/SHARE, or //SERVER:PORT/SHARE, such as \
             //files.example.org/projects"
            )
        };
        let path = text.replace('\\', "/");
        let path = path.strip_prefix("smb:").unwrap_or(&path);
        let path = path.strip_prefix("//").ok_or_else(usage)?;
        let (servers, share) = path.trim_end_matches('/').split_once('/').ok_or_else(usage)?;
        if share.is_empty() || servers.is_empty() {
            return Err(usage());
        }
        if share.contains('/') {
            bail!("name the share alone, without a directory in it");
        }
        let servers = servers.split(',').map(parse_server).collect::<Result<_, _>>()?;
        Ok(ShareAddress { servers, share: share.to_owned() })
    }

    /// Combines what was given several times. All must name one share.
    pub fn merge(targets: Vec<ShareAddress>) -> anyhow::Result<ShareAddress> {
        let mut targets = targets.into_iter();
        let mut merged = targets.next().context("name a server and a share")?;
        for other in targets {
            if !other.share.eq_ignore_ascii_case(&merged.share) {
                bail!(
                    "all servers must offer one share, and \"{}\" is not \"{}\"; measure one share \
                     after the other",
                    other.share,
                    merged.share
                );
            }
            merged.servers.extend(other.servers);
        }
        Ok(merged)
    }
}

/// Parses a user name, and rejects the form `user%password` that other programs accept.
pub fn parse_user_name(text: &str) -> anyhow::Result<String> {
    match text {
        "" => Err(anyhow!("name a user of the server")),
        _ if text.contains('%') => Err(anyhow!(
            "write the name alone: holdfast asks for the password, or \
                                        reads it as one line from standard input"
        )),
        _ => Ok(text.to_owned()),
    }
}

fn parse_server(text: &str) -> anyhow::Result<ServerAddress> {
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, "")) => (host, None),
        Some((host, rest)) => (host, rest.strip_prefix(':')),
        None => text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let port = match port {
        Some(port) => port.parse().ok().filter(|port| *port != 0),
        None => Some(SMB_PORT),
    };
    match port {
        Some(port) if !host.is_empty() => Ok(ServerAddress { host: host.to_owned(), port }),
        _ => Err(anyhow!(
            "\"{text}\" is no server; write its name or address, and a port after a colon if it \
             is not {SMB_PORT}. An IPv6 address needs brackets"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_and_format(text: &str) -> String {
        let ShareAddress { servers, share } = ShareAddress::parse(text).unwrap();
        let servers: Vec<String> = servers.iter().map(ServerAddress::to_string).collect();
        format!("{} {share}", servers.join(" "))
    }

    #[test]
    fn servers_and_share_are_read_in_the_usual_forms() {
        assert_eq!(parse_and_format("//files/projects"), "files projects");
        assert_eq!(parse_and_format("//files:4450/projects/"), "files:4450 projects");
        assert_eq!(parse_and_format(r"\\files\projects"), "files projects");
        assert_eq!(parse_and_format("smb://192.0.2.1:445/a b"), "192.0.2.1 a b");
        assert_eq!(
            parse_and_format("//n1,n2:4450,[2001:db8::1]/x"),
            "n1 n2:4450 [2001:db8::1]:445 x"
        );
        assert_eq!(parse_and_format("//[2001:db8::1]:4450/x"), "[2001:db8::1]:4450 x");
        for wrong in
            ["files", "/files/x", "//files", "//files/", "///x", "//a:0/x", "//a:b/x", "//a,/x"]
        {
            assert!(ShareAddress::parse(wrong).is_err(), "{wrong}");
        }
        assert!(
            ShareAddress::parse("//files/projects/plans")
                .unwrap_err()
                .to_string()
                .contains("without a directory")
        );
    }

    #[test]
    fn several_servers_offer_one_share() {
        let target = |text| ShareAddress::parse(text).unwrap();
        let joined = ShareAddress::merge(vec![target("//a/x"), target("//b,c/X")]).unwrap();
        assert_eq!((joined.servers.len(), joined.share.as_str()), (3, "x"));
        let error =
            ShareAddress::merge(vec![target("//a/x"), target("//b/y")]).unwrap_err().to_string();
        assert!(error.contains("\"y\" is not \"x\""), "{error}");
    }

    #[test]
    fn a_user_is_named_without_the_password() {
        assert_eq!(parse_user_name("OFFICE\\jane").unwrap(), "OFFICE\\jane");
        assert!(
            parse_user_name("jane%secret")
                .unwrap_err()
                .to_string()
                .contains("asks for the password")
        );
    }
}
