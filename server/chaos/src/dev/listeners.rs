//! Where clients and tests reach a dev cluster.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::{anyhow, ensure};
use clap::Args;
use tokio::net::TcpListener;

use crate::live::PageEndpoint;
use crate::local_cluster::layout::PROXY_IP;

const TOKEN_LENGTHS: std::ops::RangeInclusive<usize> = 16..=128;

#[derive(Args)]
pub struct ListenArguments {
    /// Serve clients and the control interface on this address of the host, or on all for 0.0.0.0. The nodes stay on loopback
    #[arg(long, value_name = "ADDRESS", conflicts_with = "witness_port")]
    listen: Option<IpAddr>,
    /// The port on which clients connect; 0 picks a free one
    #[arg(long, value_name = "PORT", default_value_t = 4451)]
    smb_port: u16,
    /// The port of the live page and the control interface; 0 picks a free one
    #[arg(long, value_name = "PORT", default_value_t = 0)]
    control_port: u16,
    /// The token that the control interface requires, of at least 16 letters and digits; generated if left out
    #[arg(long, value_name = "TOKEN", value_parser = parse_token)]
    control_token: Option<String>,
}

fn parse_token(text: &str) -> anyhow::Result<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    ensure!(
        TOKEN_LENGTHS.contains(&text.len()) && text.chars().all(is_allowed),
        "write {} to {} letters, digits, - and _",
        TOKEN_LENGTHS.start(),
        TOKEN_LENGTHS.end()
    );
    Ok(text.to_owned())
}

/// The sockets of `dev` itself.
pub struct DevListeners {
    /// None until the nodes have their port, which a proxy on loopback shares.
    proxy: Option<TcpListener>,
    page: PageEndpoint,
}

impl ListenArguments {
    /// The port that the nodes are to take. A proxy that listens on all addresses could not share it.
    pub fn node_port(&self) -> u16 {
        if self.listen.is_some() { 0 } else { self.smb_port }
    }

    /// Takes the addresses that the user has named, before anything is created.
    pub async fn bind(&self) -> anyhow::Result<DevListeners> {
        let mut proxy = None;
        if let Some(ip) = self.listen {
            let address = SocketAddr::new(ip, self.smb_port);
            proxy = Some(TcpListener::bind(address).await.map_err(explain(address, "--smb-port"))?);
        }
        let ip = self.listen.unwrap_or(Ipv4Addr::LOCALHOST.into());
        let address = SocketAddr::new(ip, self.control_port);
        let page = PageEndpoint::bind(address, self.control_token.clone()).await;
        Ok(DevListeners { proxy, page: page.map_err(explain(address, "--control-port"))? })
    }
}

impl DevListeners {
    /// Returns the listener of the proxy, and the page's endpoint.
    pub async fn complete(self, node_port: u16) -> io::Result<(TcpListener, PageEndpoint)> {
        let proxy = match self.proxy {
            Some(proxy) => proxy,
            // Takes a free port if that of the nodes is in use.
            None => {
                TcpListener::bind(
                    &[node_port, 0].map(|port| SocketAddr::from((PROXY_IP, port)))[..],
                )
                .await?
            }
        };
        Ok((proxy, self.page))
    }
}

fn explain(address: SocketAddr, port_option: &str) -> impl FnOnce(io::Error) -> anyhow::Error {
    move |error| {
        let remedy = match error.kind() {
            io::ErrorKind::AddrNotAvailable => {
                "--listen must name an address of this host".to_owned()
            }
            io::ErrorKind::PermissionDenied => {
                format!("ports below 1024 need root, so choose another {port_option}")
            }
            _ => format!("choose another {port_option}"),
        };
        anyhow!("cannot listen on {address} ({error}); {remedy}")
    }
}
