//! `holdfast user import`: takes over the users of a Samba server.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;
use holdfast_admin::{check_stored_user_name, check_user_name, pb};
use holdfast_cli::CommandResult;
use holdfast_cli::node_selector::{NodeSelector, done};
use holdfast_input::SizeLimit;
use holdfast_proto::types::FoldedName;

pub const LONG_ABOUT: &str = "Add users of a Samba server with their passwords, from the output of `pdbedit -Lw`.\n\n\
    Either all users of the file are added or none. Accounts of computers and accounts without a password are left out, \
    and the output names them. Delete the file afterwards: whoever reads it can log on as these users. The file has at most 4 MiB and 8,192 users.";

/// The most users in one file.
const USERS_MAX: usize = 8_192;
/// The most lines that an error names.
const ERRORS_MAX: usize = 10;

/// What to import.
#[derive(Args)]
pub struct ImportArguments {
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
struct Account {
    line: usize,
    name: String,
    nt_hash: [u8; 16],
    disabled: bool,
}

/// The accounts of a file, and why others are left out.
#[derive(Debug, Default, PartialEq, Eq)]
struct Accounts {
    accounts: Vec<Account>,
    left_out: Vec<String>,
}

pub async fn run(arguments: ImportArguments) -> CommandResult {
    let ImportArguments { file, replace, node } = arguments;
    let content = holdfast_input::read_text_file(&file, SizeLimit::USER_LIST)
        .map_err(|error| format!("{}: {error}", file.display()))?;
    let Accounts { accounts, left_out } = parse(&content)?;
    let mut client = node.connect().await?;
    let known = client.users().await?;
    let known: BTreeSet<_> = known.iter().map(|user| FoldedName::new(&user.name)).collect();
    let (existing, new): (Vec<&Account>, Vec<&Account>) =
        accounts.iter().partition(|account| known.contains(&FoldedName::new(&account.name)));
    let badly_named = new.iter().filter_map(|account| {
        check_user_name(&account.name).err().map(|why| format!("line {}: {why}", account.line))
    });
    refuse(badly_named.collect(), "correct these names")?;
    if !replace {
        let taken = existing.iter().map(|account| {
            format!("line {}: there is a user \"{}\" already", account.line, account.name)
        });
        refuse(taken.collect(), "--replace gives them the passwords of the file")?;
    }
    let count = accounts.len();
    let user = |account: Account| pb::ImportedUser {
        name: account.name,
        nt_hash: account.nt_hash.to_vec(),
        disabled: account.disabled,
    };
    client.import_users(accounts.into_iter().map(user).collect(), replace).await?;
    left_out.iter().for_each(|account| println!("Left out: {account}"));
    done(format_args!("{count} users are imported."))
}

/// Reads all lines. An error names the lines that are wrong.
fn parse(content: &str) -> Result<Accounts, String> {
    let mut found = Accounts::default();
    let mut wrong = Vec::new();
    let mut lines_of = BTreeMap::new();
    for (line, text) in (1..).zip(content.lines()) {
        let text = holdfast_input::trim_line(text);
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        match account(line, text) {
            Ok(Ok(account)) => {
                if let Some(first) = lines_of.insert(FoldedName::new(&account.name), line) {
                    wrong.push(format!("line {line}: the user of line {first} again"));
                }
                found.accounts.push(account);
            }
            Ok(Err(why)) => found.left_out.push(format!("line {line}: {why}")),
            Err(error) => wrong.push(format!("line {line}: {error}")),
        }
    }
    refuse(wrong, "the file must be the output of `pdbedit -Lw`")?;
    match found.accounts.len() {
        0 => Err("the file has no users".to_owned()),
        count if count > USERS_MAX => Err(format!("the file has more than {USERS_MAX} users")),
        _ => Ok(found),
    }
}

/// Parses `name:uid:LM hash:NT hash:[flags]:LCT-time:`. The inner error tells why an account is left out.
fn account(line: usize, text: &str) -> Result<Result<Account, String>, String> {
    let fields: Vec<&str> = text.split(':').collect();
    let [name, _, _, hash, flags, ..] = fields[..] else {
        return Err("there are fewer than five fields".to_owned());
    };
    let flags = flags.strip_prefix('[').and_then(|flags| flags.strip_suffix(']'));
    let flags = flags.ok_or("the fifth field has no flags in brackets")?;
    if flags.contains(['W', 'S', 'I']) {
        return Ok(Err(format!("\"{}\" is a computer or a domain", name.escape_debug())));
    }
    check_stored_user_name(name)?;
    if hash.starts_with("NO PASSWORD") || hash.len() == 32 && hash.bytes().all(|b| b == b'X') {
        return Ok(Err(format!("\"{name}\" has no password")));
    }
    let nt_hash = hash_of(hash).ok_or("the fourth field is no hash of 32 hexadecimal digits")?;
    Ok(Ok(Account { line, name: name.to_owned(), nt_hash, disabled: flags.contains('D') }))
}

fn hash_of(text: &str) -> Option<[u8; 16]> {
    let is_hash = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let hash = is_hash.then(|| u128::from_str_radix(text, 16).ok())??;
    Some(hash.to_be_bytes())
}

/// Refuses the file if lines are wrong. Nothing was changed then.
fn refuse(wrong: Vec<String>, remedy: &str) -> Result<(), String> {
    if wrong.is_empty() {
        return Ok(());
    }
    let more = match wrong.len().saturating_sub(ERRORS_MAX) {
        0 => String::new(),
        more => format!("\n  and {more} more lines"),
    };
    let named: Vec<String> = wrong.into_iter().take(ERRORS_MAX).collect();
    Err(format!("nobody was imported; {remedy}:\n  {}{more}", named.join("\n  ")))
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
        let Accounts { accounts, left_out } = parse(&content.concat()).unwrap();
        let told: Vec<_> = accounts.iter().map(|it| (it.line, &*it.name, it.disabled)).collect();
        assert_eq!(told, [(1, "jane", false), (2, "joe", true)]);
        assert_eq!(accounts[0].nt_hash[..3], [0x88, 0x46, 0xF7]);
        assert_eq!(left_out.len(), 2, "{left_out:?}");
    }

    #[test]
    fn errors_name_the_lines() {
        let wrong = [
            line("jane", HASH, "U"),
            line("a\u{1b}[31m", HASH, "U"),
            line("JANE", HASH, "U"),
            "joe:1000\n".to_owned(),
            line("ann", "+846F7EAEE8FB117AD06BDD830B7586C", "U"),
        ];
        let error = parse(&wrong.concat()).unwrap_err();
        for number in 2..=5 {
            assert!(error.contains(&format!("line {number}: ")), "{error}");
        }
        assert!(!error.contains('\u{1b}') && !error.contains("line 1: "), "{error}");
        let many = "x\n".repeat(2_000);
        assert!(parse(&many).unwrap_err().lines().count() < 20);
        assert!(parse("").is_err());
    }
}
