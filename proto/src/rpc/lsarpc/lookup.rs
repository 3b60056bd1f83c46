//! Results of translating SIDs and names ([MS-LSAT] 3.1.4.5 to 3.1.4.11).

use crate::rpc::ndr::NdrWriter;
use crate::status::NtStatus;
use crate::types::Sid;
use crate::wire::open_enum;

open_enum! {
    /// Type of the object with a SID: SID_NAME_USE ([MS-LSAT] 2.2.13).
    SidUse: u16 {
        USER = 1;
        GROUP = 2;
        DOMAIN = 3;
        ALIAS = 4;
        WELL_KNOWN_GROUP = 5;
        UNKNOWN = 8;
    }
}

/// LSAPR_TRUST_INFORMATION: a domain to which results refer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Domain {
    /// Short name of the domain.
    pub name: String,
    /// First part of all SIDs in the domain.
    pub sid: Sid,
}

impl Domain {
    pub(super) fn encode_fixed(&self, w: &mut NdrWriter) {
        w.unicode(&self.name);
        w.pointer(true);
    }

    pub(super) fn encode_deferred(&self, w: &mut NdrWriter) {
        w.characters(&self.name);
        w.sid(&self.sid);
    }
}

/// The name for a SID.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TranslatedName {
    pub used_for: SidUse,
    pub name: String,
    /// Index of its domain in the response.
    pub domain: Option<u32>,
}

/// The SID of a name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TranslatedSid {
    pub used_for: SidUse,
    pub sid: Option<Sid>,
    /// Index of its domain in the response.
    pub domain: Option<u32>,
}

/// Format of SIDs in a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SidForm {
    /// The last part of the SID, with the domain.
    Relative,
    /// The last part of the SID, with the domain and flags.
    RelativeWithFlags,
    /// The whole SID, with flags.
    Whole,
}

/// Results of LsarLookupSids and LsarLookupSids2.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LookupSidsResponse {
    /// The domains to which the names belong.
    pub domains: Vec<Domain>,
    /// One result for each requested SID.
    pub names: Vec<TranslatedName>,
    /// True if the client expects flags.
    pub flags: bool,
}

impl LookupSidsResponse {
    /// Encodes the stub.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = NdrWriter::new();
        encode_domains(&self.domains, &mut w);
        encode_array(self.names.len(), &mut w);
        for name in &self.names {
            w.structure();
            w.u16(name.used_for.0);
            w.unicode(&name.name);
            w.u32(name.domain.unwrap_or(u32::MAX));
            if self.flags {
                w.u32(0);
            }
        }
        self.names.iter().for_each(|name| w.characters(&name.name));
        finish(self.names.iter().map(|name| name.used_for), w)
    }
}

/// Results of LsarLookupNames, LsarLookupNames2 and LsarLookupNames3.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LookupNamesResponse {
    /// The domains to which the SIDs belong.
    pub domains: Vec<Domain>,
    /// One result for each requested name.
    pub sids: Vec<TranslatedSid>,
    /// The format that the client expects.
    pub form: SidForm,
}

impl LookupNamesResponse {
    /// Encodes the stub.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = NdrWriter::new();
        encode_domains(&self.domains, &mut w);
        encode_array(self.sids.len(), &mut w);
        for found in &self.sids {
            w.structure();
            w.u16(found.used_for.0);
            match self.form {
                SidForm::Whole => w.pointer(found.sid.is_some()),
                // [MS-LSAT] 2.2.14: a domain has no relative id.
                _ if found.used_for == SidUse::DOMAIN => w.u32(u32::MAX),
                SidForm::Relative | SidForm::RelativeWithFlags => {
                    let last = found.sid.as_ref().and_then(|sid| sid.sub_authorities.last());
                    w.u32(last.copied().unwrap_or(0));
                }
            }
            w.u32(found.domain.unwrap_or(u32::MAX));
            if self.form != SidForm::Relative {
                w.u32(0);
            }
        }
        if self.form == SidForm::Whole {
            self.sids.iter().flat_map(|found| &found.sid).for_each(|sid| w.sid(sid));
        }
        finish(self.sids.iter().map(|found| found.used_for), w)
    }
}

/// LSAPR_REFERENCED_DOMAIN_LIST.
fn encode_domains(domains: &[Domain], w: &mut NdrWriter) {
    w.pointer(true);
    w.u32(domains.len() as u32);
    w.pointer(!domains.is_empty());
    // MaxEntries, which clients ignore.
    w.u32(domains.len() as u32);
    if !domains.is_empty() {
        w.u32(domains.len() as u32);
    }
    domains.iter().for_each(|domain| domain.encode_fixed(w));
    domains.iter().for_each(|domain| domain.encode_deferred(w));
}

/// Writes the length of an array and its pointer, and the length again at its beginning.
fn encode_array(length: usize, w: &mut NdrWriter) {
    w.u32(length as u32);
    w.pointer(length > 0);
    if length > 0 {
        w.u32(length as u32);
    }
}

/// Appends the number of translated entries, and the status that follows from it.
fn finish(found: impl Iterator<Item = SidUse>, mut w: NdrWriter) -> Vec<u8> {
    let mut mapped = 0;
    let mut all = 0;
    for used_for in found {
        all += 1;
        mapped += u32::from(used_for != SidUse::UNKNOWN);
    }
    w.u32(mapped);
    let status = match mapped {
        _ if mapped == all => NtStatus::SUCCESS,
        0 => NtStatus::NONE_MAPPED,
        _ => NtStatus::SOME_NOT_MAPPED,
    };
    w.u32(status.0);
    w.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::ndr::NdrReader;

    fn domain() -> Domain {
        Domain { name: "FILES".to_owned(), sid: Sid::new(5, &[21, 1, 2, 3]) }
    }

    /// Reads the list of domains, which must have one entry.
    fn read_domain(r: &mut NdrReader<'_>) {
        let head = [r.pointer(), r.u32().map(|count| count == 1), r.pointer()];
        assert_eq!(head, [Ok(true); 3]);
        assert_eq!(
            (r.u32(), r.u32(), r.unicode(), r.pointer()),
            (Ok(1), Ok(1), Ok(true), Ok(true))
        );
        assert_eq!((r.characters().as_deref(), r.sid()), (Ok("FILES"), Ok(domain().sid)));
    }

    #[test]
    fn names() {
        let found = |used_for, name: &str, domain| TranslatedName {
            used_for,
            name: name.to_owned(),
            domain,
        };
        let names = vec![found(SidUse::USER, "jane", Some(0)), found(SidUse::UNKNOWN, "S-1", None)];
        let stub = LookupSidsResponse { domains: vec![domain()], names, flags: true }.encode();
        let mut r = NdrReader::new(&stub);
        read_domain(&mut r);
        assert_eq!((r.u32(), r.pointer(), r.u32()), (Ok(2), Ok(true), Ok(2)));
        for (used_for, domain) in [(1, 0), (8, u32::MAX)] {
            assert_eq!((r.u16(), r.unicode()), (Ok(used_for), Ok(true)));
            assert_eq!((r.u32(), r.u32()), (Ok(domain), Ok(0)));
        }
        assert_eq!(r.characters().as_deref(), Ok("jane"));
        assert_eq!(r.characters().as_deref(), Ok("S-1"));
        assert_eq!((r.u32(), r.u32()), (Ok(1), Ok(NtStatus::SOME_NOT_MAPPED.0)));
    }

    #[test]
    fn sids_in_every_form() {
        let sid = Sid::new(5, &[21, 1, 2, 3, 1000]);
        for form in [SidForm::Relative, SidForm::RelativeWithFlags, SidForm::Whole] {
            let found =
                TranslatedSid { used_for: SidUse::USER, sid: Some(sid.clone()), domain: Some(0) };
            let response = LookupNamesResponse { domains: vec![domain()], sids: vec![found], form };
            let stub = response.encode();
            let mut r = NdrReader::new(&stub);
            read_domain(&mut r);
            assert_eq!((r.u32(), r.pointer(), r.u32(), r.u16()), (Ok(1), Ok(true), Ok(1), Ok(1)));
            let told = r.u32().unwrap();
            assert_eq!(r.u32(), Ok(0));
            if form != SidForm::Relative {
                assert_eq!(r.u32(), Ok(0));
            }
            match form {
                SidForm::Whole => assert_eq!(r.sid(), Ok(sid.clone())),
                _ => assert_eq!(told, 1000),
            }
            assert_eq!((r.u32(), r.u32()), (Ok(1), Ok(0)));
        }
    }

    #[test]
    fn nothing_found() {
        let unknown = TranslatedSid { used_for: SidUse::UNKNOWN, sid: None, domain: None };
        let domains = Vec::new();
        let form = SidForm::Relative;
        let stub = LookupNamesResponse { domains, sids: vec![unknown], form }.encode();
        let status = NtStatus::NONE_MAPPED.0.to_le_bytes();
        assert_eq!(stub[stub.len() - 4..], status);
    }
}
