//! `holdfast fault`: a client of the control interface of `holdfast dev`.

use std::io;
use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use clap::{Args, Subcommand};
use holdfast_system::input::SizeLimit;
use holdfast_terminal::CommandResult;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper::header::HOST;
use hyper::{Method, Request, Uri};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;

pub const LONG_ABOUT: &str = "Inject faults into a cluster that `holdfast dev` runs, at a moment of your choice.\n\n\
    Name the cluster by --info-file, by --url, or by the environment variable HOLDFAST_CONTROL, which holds the URL. \
    `holdfast chaos --list` describes the faults.";

pub const AFTER_HELP: &str = "Examples:\n  \
    holdfast fault inject crash --node leader --info-file cluster.json\n  \
    holdfast fault inject response-lost --on write:2\n  \
    holdfast fault inject disk-full --lasts 1m\n  \
    holdfast fault heal && holdfast fault wait";

const URL_VARIABLE: &str = "HOLDFAST_CONTROL";
const RESPONSE_BYTES_MAX: usize = 1 << 20;

#[derive(Args)]
pub struct FaultArguments {
    #[command(subcommand)]
    command: FaultCommand,
    /// The file that `holdfast dev --info-file` has written
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "url")]
    info_file: Option<PathBuf>,
    /// The URL of the control interface, which is that of the live page
    #[arg(long, global = true, value_name = "URL")]
    url: Option<String>,
    /// Print the response as JSON, for programs
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum FaultCommand {
    /// Inject a fault now, or at a later request of a client
    Inject {
        /// The name of the fault, such as crash
        fault: String,
        /// Begin with the next request of this kind, or with the Nth from now, such as write:2
        #[arg(long, value_name = "REQUEST[:N]")]
        on: Option<String>,
        /// The node: its number, "leader", or "serving" for the one that serves clients, which is the default
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// The duration of a fault that has one, such as 1.5s
        #[arg(long, value_name = "TIME")]
        lasts: Option<String>,
    },
    /// End all faults, and cancel and name those that have not begun
    Heal,
    /// Wait until every node is in service
    Wait {
        /// Fail after this time; 60s unless given
        #[arg(long, value_name = "TIME")]
        timeout: Option<String>,
    },
    /// Show the state of each node, and the faults that have not begun
    Status,
    /// Show what has happened
    Events,
}

impl FaultCommand {
    /// The method, and the path and query below the URL.
    fn request(&self) -> (Method, String) {
        let with_query = |route: &str, parameters: &[(&str, &Option<String>)]| {
            let given = parameters.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
            let query =
                form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
            format!("{route}?{query}")
        };
        match self {
            FaultCommand::Inject { fault, on, node, lasts } => {
                let name: String = form_urlencoded::byte_serialize(fault.as_bytes()).collect();
                let parameters = [("on", on), ("node", node), ("lasts", lasts)];
                (Method::POST, with_query(&format!("faults/{name}"), &parameters))
            }
            FaultCommand::Heal => (Method::POST, "heal".to_owned()),
            FaultCommand::Wait { timeout } => {
                (Method::GET, with_query("wait", &[("timeout", timeout)]))
            }
            FaultCommand::Status => (Method::GET, "status".to_owned()),
            FaultCommand::Events => (Method::GET, "events".to_owned()),
        }
    }

    /// The response as lines for people.
    fn format(&self, response: &Value) -> Vec<String> {
        let items = |field: &str| response[field].as_array().into_iter().flatten();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        match self {
            FaultCommand::Status => {
                let nodes =
                    items("nodes").map(|it| format!("node {}   {}", it["id"], text(&it["state"])));
                let pending = items("pending_faults").map(|it| format!("pending  {}", text(it)));
                nodes.chain(pending).collect()
            }
            FaultCommand::Events => {
                let format_event = |event: &Value| {
                    let seconds = event["seconds"].as_f64().unwrap_or_default();
                    let node = event["node"]
                        .as_u64()
                        .map(|node| format!("node {node}"))
                        .unwrap_or_default();
                    let name = text(&event["event"]);
                    let fault = text(&event["fault"]);
                    let details = match event["outage_seconds"].as_f64() {
                        Some(pause) => format!("after a pause of {pause:.3} s"),
                        None => format!("{node} {fault}"),
                    };
                    format!("{seconds:>9.3} s  {name:<13} {details}").trim_end().to_owned()
                };
                items("events").map(format_event).collect()
            }
            _ => vec![text(&response["message"])],
        }
    }
}

impl FaultArguments {
    fn control_url(&self) -> anyhow::Result<String> {
        if let Some(file) = &self.info_file {
            let text = holdfast_system::input::read_text_file(file, SizeLimit::CONFIGURATION)
                .map_err(|error| {
                    anyhow!("{}: {error}; does `holdfast dev` run?", file.display())
                })?;
            let info: Value = serde_json::from_str(&text).unwrap_or_default();
            let url = info["control"].as_str().map(str::to_owned);
            return url.with_context(|| {
                format!("{} was not written by `holdfast dev --info-file`", file.display())
            });
        }
        let url = self.url.clone().or_else(|| std::env::var(URL_VARIABLE).ok());
        url.with_context(|| format!("name the cluster by --info-file, --url or {URL_VARIABLE}"))
    }
}

pub fn run(arguments: &FaultArguments) -> CommandResult {
    let (method, route) = arguments.command.request();
    let url = format!("{}/{route}", arguments.control_url()?.trim_end_matches('/'));
    let response = holdfast_terminal::block_on(send(method, &url))?;
    let lines = if arguments.json {
        vec![response.to_string()]
    } else {
        arguments.command.format(&response)
    };
    lines.iter().for_each(|line| println!("{line}"));
    Ok(())
}

/// No error quotes the URL, which contains the token.
async fn send(method: Method, url: &str) -> anyhow::Result<Value> {
    let url = url.parse::<Uri>().ok().filter(|url| url.scheme_str() == Some("http"));
    let Some((authority, path)) =
        url.as_ref().and_then(|url| url.authority().zip(url.path_and_query()))
    else {
        bail!("the URL must be like http://127.0.0.1:4452/TOKEN/, as `holdfast dev` prints it");
    };
    let unreachable = |error: io::Error| {
        anyhow!("cannot reach {authority}: {error}; does `holdfast dev` run there?")
    };
    let address = format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(80));
    let stream = TcpStream::connect(address).await.map_err(unreachable)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let request =
        Request::builder().method(method).uri(path.as_str()).header(HOST, authority.as_str());
    let response = sender.send_request(request.body(Empty::<Bytes>::new())?).await;
    let response = response.map_err(io::Error::other).map_err(unreachable)?;
    let is_success = response.status().is_success();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
    let body = body.map_err(io::Error::other).map_err(unreachable)?.to_bytes();
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    match body["error"].as_str() {
        Some(error) => bail!("{error}"),
        None if is_success && body.is_object() => Ok(body),
        None => bail!("{authority} is not the control interface of `holdfast dev`"),
    }
}
