//! `holdfast cluster set --encryption`.

use anyhow::ensure;
use clap::ValueEnum;
use holdfast_admin::pb;
use holdfast_terminal::CommandResult;
use holdfast_terminal::node_selector::{NodeSelector, print_success};

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum EncryptionChoice {
    /// All sessions; clients that cannot encrypt are refused
    Required,
    /// The sessions of all clients that can encrypt. The default, which `per-share` also names
    #[value(alias = "per-share")]
    Desired,
    /// Only shares with --encrypt. Other traffic is signed, and can be read in the network
    MarkedShares,
}

pub async fn set(
    choice: EncryptionChoice,
    accept_unencrypted: bool,
    node: NodeSelector,
) -> CommandResult {
    let mut client = node.connect().await?;
    let marked_shares_only = choice == EncryptionChoice::MarkedShares;
    // A node of release 0.5.0 reports no rule, and would store the default instead of this one.
    ensure!(
        !marked_shares_only || !client.status().await?.encryption.is_empty(),
        "this node runs an older release, which encrypts only marked shares anyway: repeat the command once \
         every node is updated"
    );
    let required = choice == EncryptionChoice::Required;
    client
        .set_encryption(pb::SetEncryptionRequest {
            required,
            accept_unencrypted,
            marked_shares_only,
        })
        .await?;
    let rule = match choice {
        EncryptionChoice::Required if accept_unencrypted => {
            "must be encrypted, if their clients can"
        }
        EncryptionChoice::Required => "must be encrypted",
        EncryptionChoice::Desired if client.status().await?.encryption == "desired" => {
            "are encrypted if their clients can"
        }
        EncryptionChoice::Desired => {
            "are encrypted if their clients can, once every node is updated"
        }
        EncryptionChoice::MarkedShares => "are encrypted only on shares with --encrypt",
    };
    let exception = match accept_unencrypted && !required {
        true => " Shares with --encrypt also accept clients that cannot encrypt.",
        false => "",
    };
    print_success(format_args!("New sessions {rule}.{exception}"))
}
