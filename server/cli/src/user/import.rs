//! `holdfast user import`: takes over the users of a Samba server.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use holdfast_admin::{check_stored_user_name, check_user_name, pb};
use holdfast_proto::types::FoldedName;
use holdfast_system::input::SizeLimit;
use holdfast_terminal::CommandResult;
use holdfast_terminal::node_selector::{NodeSelector, print_success};

pub const LONG_ABOUT: &str = "Add users of a Samba server with their passwords, from the output of `pdbedit -Lw`.\n\n\
    Either all users of the file are added or none. Accounts of computers and accounts without a password are left out, \
    and the output names them. Delete the file afterwards: whoever reads it can log on as these users. The file has at most 4 MiB and 8,192 users.";

/// Maximum number of users in one file.
const USERS_MAX: usize = 8_192;
/// Maximum number of invalid lines that an error lists.
const ERRORS_MAX: usize = 10;

/// What to import.
#[derive(Args)]
pub struct ImportUsersArguments {
    /// File with the output of `pdbedit -Lw`
    file: PathBuf,
    /// Give users that exist the password from the file. They keep their other settings
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    node: NodeSelector,
}

/// An account, and its line in the file.
#[derive(Debug, PartialEq, Eq)]
pub struct SambaAccount {
    line: usize,
    pub name: String,
    pub nt_hash: [u8; 16],
    pub disabled: bool,
}

/// The accounts of a file, and why others are left out.
#[derive(Debug, Default, PartialEq, Eq)]
struct ParsedAccounts {
    accounts: Vec<SambaAccount>,
    skipped: Vec<String>,
}

/// A valid line of the file.
pub enum AccountLine {
    User(SambaAccount),
    /// An account that is not imported, with the reason.
    Skipped(String),
}

pub async fn run(arguments: ImportUsersArguments) -> CommandResult {
    let ImportUsersArguments { file, replace, node } = arguments;
    let content = holdfast_system::input::read_text_file(&file, SizeLimit::USER_LIST)
        .map_err(|error| anyhow!("{}: {error}", file.display()))?;
    let ParsedAccounts { accounts, skipped } = parse(&content)?;
    let mut client = node.connect().await?;
    let existing_names = client.users().await?;
    let existing_names: BTreeSet<_> =
        existing_names.iter().map(|user| FoldedName::new(&user.name)).collect();
    let (existing, new): (Vec<&SambaAccount>, Vec<&SambaAccount>) = accounts
        .iter()
        .partition(|account| existing_names.contains(&FoldedName::new(&account.name)));
    let badly_named = new.iter().filter_map(|account| {
        check_user_name(&account.name)
            .err()
            .map(|reason| format!("line {}: {reason}", account.line))
    });
    fail_on_errors(badly_named.collect(), "correct these names")?;
    if !replace {
        let taken = existing.iter().map(|account| {
            format!("line {}: there is a user \"{}\" already", account.line, account.name)
        });
        fail_on_errors(taken.collect(), "--replace gives them the passwords of the file")?;
    }
    let new_names: Vec<String> = new.iter().map(|account| account.name.clone()).collect();
    let count = accounts.len();
    let user = |account: SambaAccount| pb::ImportedUser {
        name: account.name,
        nt_hash: account.nt_hash.to_vec(),
        disabled: account.disabled,
    };
    client.import_users(accounts.into_iter().map(user).collect(), replace).await?;
    super::old_homes::warn(&mut client, &new_names).await;
    skipped.iter().for_each(|account| println!("Left out: {account}"));
    print_success(format_args!("{count} users are imported."))
}

/// Reads all lines. An error names the lines that are wrong.
fn parse(content: &str) -> anyhow::Result<ParsedAccounts> {
    let mut found = ParsedAccounts::default();
    let mut errors = Vec::new();
    let mut line_by_name = BTreeMap::new();
    for (line, text) in (1..).zip(content.lines()) {
        let text = holdfast_system::input::trim_line(text);
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        match parse_account(line, text) {
            Ok(AccountLine::User(account)) => {
                if let Some(first) = line_by_name.insert(FoldedName::new(&account.name), line) {
                    errors.push(format!("line {line}: the user of line {first} again"));
                }
                found.accounts.push(account);
            }
            Ok(AccountLine::Skipped(reason)) => {
                found.skipped.push(format!("line {line}: {reason}"))
            }
            Err(error) => errors.push(format!("line {line}: {error}")),
        }
    }
    fail_on_errors(errors, "the file must be the output of `pdbedit -Lw`")?;
    match found.accounts.len() {
        0 => Err(anyhow!("the file has no users")),
        count if count > USERS_MAX => Err(anyhow!("the file has more than {USERS_MAX} users")),
        _ => Ok(found),
    }
}

/// Parses `name:uid:LM hash:NT hash:[flags]:LCT-time:`.
pub fn parse_account(line: usize, text: &str) -> anyhow::Result<AccountLine> {
    let fields: Vec<&str> = text.split(':').collect();
    let [name, _, _, hash, flags, ..] = fields[..] else {
        bail!("there are fewer than five fields");
    };
    let flags = flags.strip_prefix('[').and_then(|flags| flags.strip_suffix(']'));
    let flags = flags.context("the fifth field has no flags in brackets")?;
    if flags.contains(['W', 'S', 'I']) {
        return Ok(AccountLine::Skipped(format!(
            "\"{}\" is a computer or a domain",
            name.escape_debug()
        )));
    }
    check_stored_user_name(name)?;
    if hash.starts_with("NO PASSWORD") || hash.len() == 32 && hash.bytes().all(|b| b == b'X') {
        return Ok(AccountLine::Skipped(format!("\"{name}\" has no password")));
    }
    let nt_hash =
        parse_nt_hash(hash).context("the fourth field is no hash of 32 hexadecimal digits")?;
    Ok(AccountLine::User(SambaAccount {
        line,
        name: name.to_owned(),
        nt_hash,
        disabled: flags.contains('D'),
    }))
}

fn parse_nt_hash(text: &str) -> Option<[u8; 16]> {
    let is_hash = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let hash = is_hash.then(|| u128::from_str_radix(text, 16).ok())??;
    Some(hash.to_be_bytes())
}

/// Refuses the file if lines are wrong. Nothing was changed then.
fn fail_on_errors(errors: Vec<String>, remedy: &str) -> anyhow::Result<()> {
    if errors.is_empty() {
        return Ok(());
    }
    let more = match errors.len().saturating_sub(ERRORS_MAX) {
        0 => String::new(),
        more => format!("\n  and {more} more lines"),
    };
    let shown: Vec<String> = errors.into_iter().take(ERRORS_MAX).collect();
    Err(anyhow!("no user was imported; {remedy}:\n  {}{more}", shown.join("\n  ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: &str = "XXXXXXXXXXXXXXXXXXXXXXXXXXXXXXXX";
    const HASH: &str = "8846F7EAEE8FB117AD06BDD830B7586C";

    fn line(name: &str, hash: &str, flags: &str) -> String {
        format!("{name}:1000:{NONE}:{hash}:[{flags:<11}]:LCT-5F3E2A10:\n")
    }

    #[test]
    fn accounts_of_samba_are_read() {
        let content = [
            line("jane", HASH, "U"),
            line("joe", HASH, "DU"),
            line("files$", HASH, "W"),
            line("nobody", NONE, "NU"),
        ];
        let ParsedAccounts { accounts, skipped } = parse(&content.concat()).unwrap();
        let summary: Vec<_> = accounts.iter().map(|it| (it.line, &*it.name, it.disabled)).collect();
        assert_eq!(summary, [(1, "jane", false), (2, "joe", true)]);
        assert_eq!(accounts[0].nt_hash[..3], [0x88, 0x46, 0xF7]);
        assert_eq!(skipped.len(), 2, "{skipped:?}");
    }

    #[test]
    fn errors_name_the_lines() {
        let errors = [
            line("jane", HASH, "U"),
            line("a\u{1b}[31m", HASH, "U"),
            line("JANE", HASH, "U"),
            "joe:1000\n".to_owned(),
            line("ann", "+846F7EAEE8FB117AD06BDD830B7586C", "U"),
        ];
        let error = parse(&errors.concat()).unwrap_err().to_string();
        for number in 2..=5 {
            assert!(error.contains(&format!("line {number}: ")), "{error}");
        }
        assert!(!error.contains('\u{1b}') && !error.contains("line 1: "), "{error}");
        let many = "x\n".repeat(2_000);
        assert!(parse(&many).unwrap_err().to_string().lines().count() < 20);
        assert!(parse("").is_err());
    }
}
