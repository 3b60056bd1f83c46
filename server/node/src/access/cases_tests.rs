//! 300 cases: five shares, ten access control lists and six users in every combination. The
//! expected grants come from a model that decides each right by itself, as the steps of
//! [MS-DTYP] 2.5.3.2 do.

use holdfast_cluster::command::ShareEntry;
use holdfast_proto::types::security_descriptor::{
    Ace, AceFlags, Acl, AclField, SecurityDescriptor,
};
use holdfast_proto::types::{AccessMask, Sid};

use super::explain::{AccessRule, deciding_rule};
use super::{AccessToken, granted_access, granted_by_share};

/// A letter for each right that the cases are about.
const RIGHTS: [(char, AccessMask); 6] = [
    ('r', AccessMask::READ_DATA),
    ('w', AccessMask::WRITE_DATA),
    ('x', AccessMask::EXECUTE),
    ('d', AccessMask::DELETE),
    ('p', AccessMask::WRITE_DAC),
    ('c', AccessMask::READ_CONTROL),
];

/// Entries of shares. `+` allows and `-` denies the rights after the colon.
const SHARES: [&str; 5] = [
    "",
    "+everyone:rxc",
    "+staff:rwxdpc",
    "-jane:rwxdpc +everyone:rwxdpc",
    "-guests:w +jane:rwxdc +guests:rwxc",
];

/// The owner, then the entries. An entry with `*` counts only for what inherits it. `any` stands
/// for a null DACL.
const LISTS: [(&str, &str); 10] = [
    ("joe", "any"),
    ("jane", ""),
    ("jane", "+everyone:r"),
    ("joe", "-jane:w +staff:rwxd"),
    ("joe", "+staff:rwxd -jane:wd"),
    ("jane", "+owner:r +everyone:x"),
    ("staff", "-everyone:w +staff:rw"),
    ("administrators", "+administrators:rwxdpc +guests:r"),
    ("joe", "+everyone:rwxdpc* -guests:r +everyone:rx"),
    ("jane", "-owner:d +jane:rwxdpc -everyone:rwxdpc"),
];

/// Users, with their groups.
const USERS: [&[&str]; 6] = [
    &["jane"],
    &["jane", "staff"],
    &["joe", "guests"],
    &["joe", "staff", "guests"],
    &["ann", "administrators"],
    &["ann"],
];

#[derive(Clone, Copy)]
struct TestAce<'a> {
    allows: bool,
    principal: &'a str,
    rights: &'a str,
}

impl TestAce<'_> {
    fn is_effective(&self) -> bool {
        !self.rights.ends_with('*')
    }

    fn mask(&self) -> AccessMask {
        let named = RIGHTS.iter().filter(|(letter, _)| self.rights.contains(*letter));
        named.fold(AccessMask::NONE, |mask, (_, right)| mask | *right)
    }
}

fn entries(text: &str) -> Vec<TestAce<'_>> {
    text.split_whitespace()
        .map(|word| {
            let (principal, rights) = word[1..].split_once(':').expect("who:rights");
            TestAce { allows: word.starts_with('+'), principal, rights }
        })
        .collect()
}

/// The model: whether a share grants one right.
fn share_grants(share: &str, user: &[&str], right: char) -> bool {
    let about: Vec<TestAce<'_>> = entries(share)
        .into_iter()
        .filter(|entry| is_member(user, entry.principal) && entry.rights.contains(right))
        .collect();
    share.is_empty() || !about.is_empty() && about.iter().all(|entry| entry.allows)
}

/// The model: whether an access control list grants one right.
fn list_grants((owner, list): (&str, &str), user: &[&str], right: char) -> bool {
    if list == "any" {
        return true;
    }
    let entries: Vec<TestAce<'_>> =
        entries(list).into_iter().filter(TestAce::is_effective).collect();
    let owns = is_member(user, owner);
    if owns && "pc".contains(right) && entries.iter().all(|entry| entry.principal != "owner") {
        return true;
    }
    let concerns = |entry: &&TestAce<'_>| {
        (is_member(user, entry.principal) || owns && entry.principal == "owner")
            && entry.rights.contains(right)
    };
    entries.iter().find(concerns).is_some_and(|entry| entry.allows)
}

fn is_member(user: &[&str], principal: &str) -> bool {
    principal == "everyone" || user.contains(&principal)
}

fn sid(principal: &str) -> Sid {
    match principal {
        "everyone" => Sid::everyone(),
        "owner" => Sid::owner_rights(),
        "administrators" => Sid::administrators(),
        _ => Sid::new(5, &[21, 1, 2, 3, principal.bytes().map(u32::from).sum()]),
    }
}

fn descriptor((owner, list): (&str, &str)) -> SecurityDescriptor {
    let ace = |entry: TestAce<'_>| {
        let sid = sid(entry.principal);
        let mask = entry.mask();
        let ace = if entry.allows { Ace::allow(sid, mask) } else { Ace::deny(sid, mask) };
        let flags = if entry.is_effective() { AceFlags::NONE } else { AceFlags::INHERIT_ONLY };
        Ace { flags, ..ace }
    };
    let dacl = match list {
        "any" => AclField::Null,
        _ => AclField::List(Acl::new(entries(list).into_iter().map(ace).collect())),
    };
    SecurityDescriptor { owner: Some(sid(owner)), dacl, ..SecurityDescriptor::default() }
}

#[test]
fn three_hundred_cases_get_the_grants_of_the_specification() {
    let mut cases = 0;
    let mut allowed = 0;
    let mut wrong = Vec::new();
    for share in SHARES {
        let share_entries: Vec<ShareEntry> = entries(share)
            .into_iter()
            .map(|entry| ShareEntry {
                sid: sid(entry.principal),
                access: entry.mask(),
                denied: !entry.allows,
            })
            .collect();
        for list in LISTS {
            let descriptor = descriptor(list);
            for user in USERS {
                let sids: Vec<Sid> = user.iter().map(|principal| sid(principal)).collect();
                let token = AccessToken::new(&sids[0], &sids[1..]);
                let by_list = granted_access(&descriptor, token);
                let both = granted_by_share(&share_entries, token) & by_list;
                cases += 1;
                for (letter, right) in RIGHTS {
                    let expected = list_grants(list, user, letter);
                    let explained = !matches!(
                        deciding_rule(&descriptor, token, right),
                        AccessRule::Entry { allows: false, .. } | AccessRule::NoEntry
                    );
                    let actual = (by_list.contains(right), explained, both.contains(right));
                    let grants = expected && share_grants(share, user, letter);
                    allowed += usize::from(grants);
                    if actual != (expected, expected, grants) {
                        wrong.push(format!("{share:?} {list:?} {user:?} {letter}: {actual:?}"));
                    }
                }
            }
        }
    }
    assert_eq!(cases, 300);
    assert!(allowed > 300, "only {allowed} rights are granted in all cases together");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
