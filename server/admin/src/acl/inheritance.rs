//! What an existing file or directory gets when the list of its parent changes. Pure.
//!
//! A list keeps its own entries and replaces its inherited ones, as on Windows. Where Windows has no rule, or its rule would
//! open a file that somebody has closed, rights only shrink. `docs/design/acl-inheritance.md` has the reasons.

use holdfast_node::access::{inherited_entries, trustee};
use holdfast_proto::types::security_descriptor::{
    Ace, AceBody, AceFlags, AceType, SecurityControl, SecurityDescriptor,
};
use holdfast_proto::types::{AccessMask, Sid};

use super::is_denial;
use crate::pb::acl_exception::Kind;

const INHERITABLE: AceFlags = AceFlags(AceFlags::OBJECT_INHERIT.0 | AceFlags::CONTAINER_INHERIT.0);

/// An entry of the directory whose list has changed.
pub(super) struct Child<'a> {
    pub descriptor: &'a SecurityDescriptor,
    pub is_directory: bool,
    /// False if the descriptor follows from owner, mode and POSIX ACL.
    pub is_stored: bool,
    pub has_other_names: bool,
}

/// What happens to a child.
pub(super) struct Inheritance {
    /// The child's new list. None if it stays as it is.
    pub entries: Option<Vec<Ace>>,
    pub exception: Option<Kind>,
}

impl Child<'_> {
    /// `former_parent` is the descriptor that the parent had before its change.
    pub fn inherit(
        &self,
        parent: &SecurityDescriptor,
        former_parent: &SecurityDescriptor,
    ) -> Inheritance {
        let control = self.descriptor.control;
        let protected = Inheritance { entries: None, exception: Some(Kind::Protected) };
        if control.contains(SecurityControl::DACL_PROTECTED) {
            return protected;
        }
        let present = super::entries_of(self.descriptor);
        let passed = inherited_entries(parent, self.descriptor, self.is_directory);
        let (entries, exception) = if self.has_other_names {
            (with_denials(&present, passed), Some(Kind::HardLinks))
        } else if control.contains(SecurityControl::DACL_DEFAULTED) {
            if !self.is_stored && restricts_nothing(&present, &passed) {
                return Inheritance { entries: None, exception: Some(Kind::UnixMode) };
            }
            (within_mode(&present, passed), Some(Kind::UnixMode))
        } else {
            let Some(own) = self.own_entries(&present, former_parent) else { return protected };
            let exception = own.iter().any(|ace| !is_denial(ace)).then_some(Kind::OwnGrants);
            ([own, passed].concat(), exception)
        };
        Inheritance { entries: (entries != present).then_some(entries), exception }
    }

    /// None if the list has not followed its parent, although nothing marks it as protected.
    fn own_entries(&self, present: &[Ace], former_parent: &SecurityDescriptor) -> Option<Vec<Ace>> {
        // Nobody has chosen the entry for Everyone that stands for a missing list.
        if !self.is_stored || self.descriptor.dacl.list().is_none() {
            return Some(Vec::new());
        }
        if self.descriptor.control.contains(SecurityControl::DACL_AUTO_INHERITED)
            || present.iter().any(is_inherited)
        {
            return Some(present.iter().filter(|ace| !is_inherited(ace)).cloned().collect());
        }
        // This list does not mark its inherited entries. They are those that the parent has passed on so far.
        let mut own = present.to_vec();
        for ace in inherited_entries(former_parent, self.descriptor, self.is_directory) {
            let ace = as_own(ace);
            own.remove(own.iter().position(|other| *other == ace)?);
        }
        Some(own)
    }
}

fn is_inherited(ace: &Ace) -> bool {
    ace.flags.contains(AceFlags::INHERITED)
}

fn as_own(ace: Ace) -> Ace {
    Ace { flags: ace.flags.without(AceFlags::INHERITED), ..ace }
}

fn applies(ace: &Ace) -> bool {
    !ace.flags.contains(AceFlags::INHERIT_ONLY)
}

fn is_passed_on(ace: &Ace) -> bool {
    ace.flags.intersects(INHERITABLE)
}

fn is_for_everyone(ace: &Ace) -> bool {
    trustee(ace) == Some(&Sid::everyone())
}

/// All rights that some of the entries grant.
fn granted_by<'a>(entries: impl Iterator<Item = &'a Ace>) -> AccessMask {
    entries.fold(AccessMask::NONE, |all, ace| match ace.body {
        AceBody::Mask { mask, .. } if ace.ace_type == AceType::ACCESS_ALLOWED => {
            all | mask.map_generic()
        }
        _ => all,
    })
}

/// Adds only the parent's denials, as own entries: another parent must not replace them.
fn with_denials(present: &[Ace], passed: Vec<Ace>) -> Vec<Ace> {
    let denials =
        passed.into_iter().filter(|ace| is_denial(ace) && !present.contains(ace)).map(as_own);
    denials.filter(|ace| !present.contains(ace)).chain(present.iter().cloned()).collect()
}

/// True if the parent denies nothing, and grants everybody what the mode grants to others.
fn restricts_nothing(present: &[Ace], passed: &[Ace]) -> bool {
    let of_everyone = |entries: &[Ace]| {
        granted_by(entries.iter().filter(|ace| applies(ace) && is_for_everyone(ace)))
    };
    !passed.iter().any(is_denial) && of_everyone(passed).contains(of_everyone(present))
}

/// Puts the parent's denials first, and gives what the mode grants to others only to those whom the parent admits.
fn within_mode(present: &[Ace], passed: Vec<Ace>) -> Vec<Ace> {
    let (of_others, own): (Vec<Ace>, Vec<Ace>) = present
        .iter()
        .cloned()
        .partition(|ace| is_inherited(ace) || is_for_everyone(ace) && !is_denial(ace));
    let applied_max = granted_by(of_others.iter().filter(|ace| applies(ace)));
    let passed_max = granted_by(of_others.iter().filter(|ace| is_passed_on(ace)));
    let (mut entries, grants): (Vec<Ace>, Vec<Ace>) = passed.into_iter().partition(is_denial);
    entries.extend(own);
    for grant in &grants {
        let Some(sid) = trustee(grant) else { continue };
        let parts = [
            (applies(grant), applied_max, AceFlags::INHERITED),
            (is_passed_on(grant), passed_max, grant.flags | AceFlags::INHERIT_ONLY),
        ];
        for (exists, max, flags) in parts {
            let mask = granted_by(std::iter::once(grant)) & max;
            if exists && !mask.is_empty() {
                entries.push(Ace { flags, ..Ace::allow(sid.clone(), mask) });
            }
        }
    }
    entries
}
