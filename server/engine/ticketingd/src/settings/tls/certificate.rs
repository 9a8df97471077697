//! Reads the fields of a certificate (RFC 5280, section 4) that rustls doesn't expose.

use der::asn1::{AnyRef, GeneralizedTime, ObjectIdentifier, UtcTime};
use der::{Decode, Tag, TagNumber, Tagged};
use rustls::pki_types::CertificateDer;

pub const SUBJECT_KEY_ID: &str = "2.5.29.14";
pub const KEY_USAGE: &str = "2.5.29.15";
pub const ALTERNATIVE_NAMES: &str = "2.5.29.17";
pub const BASIC_CONSTRAINTS: &str = "2.5.29.19";
pub const NAME_CONSTRAINTS: &str = "2.5.29.30";
pub const CRL_POINTS: &str = "2.5.29.31";
pub const POLICIES: &str = "2.5.29.32";
pub const POLICY_MAPPINGS: &str = "2.5.29.33";
pub const AUTHORITY_KEY_ID: &str = "2.5.29.35";
pub const POLICY_CONSTRAINTS: &str = "2.5.29.36";
pub const PURPOSES: &str = "2.5.29.37";
pub const INHIBIT_ANY_POLICY: &str = "2.5.29.54";
pub const NETSCAPE_TYPE: &str = "2.16.840.1.113730.1.1";
pub const CLIENT_AUTH: &str = "1.3.6.1.5.5.7.3.2";
pub const SERVER_AUTH: &str = "1.3.6.1.5.5.7.3.1";
const ANY_PURPOSE: &str = "2.5.29.37.0";
pub const COMMON_NAME: &str = "2.5.4.3";
/// The tags of alternative names.
pub const EMAIL_NAME: u32 = 1;
pub const DNS_NAME: u32 = 2;
pub const IP_ADDRESS: u32 = 7;

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    Client,
    Server,
}

impl Role {
    /// Return the identifier and the name of the extended key usage.
    pub fn purpose(self) -> (&'static str, &'static str) {
        [(CLIENT_AUTH, "clientAuth"), (SERVER_AUTH, "serverAuth")][self as usize]
    }

    pub fn plural(self) -> &'static str {
        ["clients", "servers"][self as usize]
    }
}

#[derive(Debug)]
pub struct Extension {
    pub id: String,
    pub is_critical: bool,
    value: Vec<u8>,
}

/// The name of a subject or an issuer.
#[derive(Debug)]
pub struct Name {
    /// The content of the DER element. webpki compares these bytes.
    pub der: Vec<u8>,
    folded: Vec<u8>,
}

impl Name {
    fn new(name: AnyRef) -> Self {
        let mut folded = Vec::new();
        for (set, kind, value) in attributes(name.value()) {
            let (tag, text) = match value.tag() {
                Tag::PrintableString | Tag::Utf8String | Tag::Ia5String | Tag::TeletexString => {
                    let words = value
                        .value()
                        .split(u8::is_ascii_whitespace)
                        .filter(|word| !word.is_empty());
                    (
                        Tag::Utf8String,
                        Vec::from_iter(words).join(&b' ').to_ascii_lowercase(),
                    )
                }
                tag => (tag, value.value().into()),
            };
            for part in [
                &set.to_be_bytes(),
                kind.value(),
                &tag.number().value().to_be_bytes(),
                &text,
            ] {
                folded.extend(part.len().to_be_bytes().iter().chain(part));
            }
        }
        Name {
            der: name.value().into(),
            folded,
        }
    }

    /// Compare like OpenSSL, which ignores the type of a string, its case and extra spaces.
    pub fn matches(&self, other: &Name) -> bool {
        self.der == other.der || (!self.folded.is_empty() && self.folded == other.folded)
    }
}

/// Return the attributes of a name: the position of each one's set, its type and its value.
fn attributes(name: &[u8]) -> impl Iterator<Item = (usize, AnyRef<'_>, AnyRef<'_>)> {
    elements(name)
        .into_iter()
        .flatten()
        .enumerate()
        .flat_map(|(at, set)| {
            elements(set.value())
                .into_iter()
                .flatten()
                .filter_map(move |pair| match elements(pair.value())?[..] {
                    [kind, value] => Some((at, kind, value)),
                    _ => None,
                })
        })
}

/// A certificate. A field of bytes holds the content of its DER element, without the tag and
/// length.
#[derive(Debug)]
pub struct Certificate {
    pub der: CertificateDer<'static>,
    pub is_version_3: bool,
    serial: Vec<u8>,
    pub issuer: Name,
    pub subject: Name,
    /// Unix time.
    pub not_before: u64,
    /// Unix time.
    pub not_after: u64,
    pub key_info: Vec<u8>,
    pub key_algorithm: Vec<u8>,
    pub key: Vec<u8>,
    pub signature_algorithm: Vec<u8>,
    pub signature: Vec<u8>,
    pub extensions: Vec<Extension>,
    /// The answers of `is_trusted`, by role.
    trust: [Option<bool>; 2],
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Option<Self> {
        let [signed, algorithm, signature] = sequence(der)?[..] else {
            return None;
        };
        let fields = elements(signed.value())?;
        let version = tagged(&fields, 0);
        let [serial, _, issuer, validity, subject, key_info, ..] =
            *fields.get(version.iter().count()..)?
        else {
            return None;
        };
        let [not_before, not_after] = elements(validity.value())?[..] else {
            return None;
        };
        let [key_algorithm, key] = elements(key_info.value())?[..] else {
            return None;
        };
        let extensions = tagged(&fields, 3).map_or(Some(Vec::new()), sequence)?;
        Some(Certificate {
            der: der.to_vec().into(),
            is_version_3: version.is_some_and(|version| u8::from_der(version) == Ok(2)),
            serial: serial.value().into(),
            issuer: Name::new(issuer),
            subject: Name::new(subject),
            not_before: unix_time(not_before)?,
            not_after: unix_time(not_after)?,
            key_info: key_info.value().into(),
            key_algorithm: key_algorithm.value().into(),
            key: key.value().get(1..)?.into(),
            signature_algorithm: algorithm.value().into(),
            signature: signature.value().get(1..)?.into(),
            extensions: extensions
                .into_iter()
                .map(extension)
                .collect::<Option<_>>()?,
            trust: [None; 2],
        })
    }

    /// Parse a certificate that OpenSSL's trust settings may follow: the accepted purposes, and
    /// then the rejected ones.
    pub fn parse_trusted(der: &[u8]) -> Option<Self> {
        let (_, rest) = AnyRef::from_der_partial(der).ok()?;
        let settings = if rest.is_empty() {
            Vec::new()
        } else {
            sequence(rest)?
        };
        let is_trusted = |wanted| {
            let has = |list| {
                Some(
                    elements(list)?
                        .into_iter()
                        .any(|purpose| [wanted, ANY_PURPOSE].contains(&&*oid(purpose))),
                )
            };
            Some(
                match (
                    settings
                        .iter()
                        .find(|setting| setting.tag() == Tag::Sequence),
                    tagged(&settings, 0),
                ) {
                    (_, Some(rejected)) if has(rejected)? => Some(false),
                    (Some(accepted), _) => Some(has(accepted.value())?),
                    (None, _) => None,
                },
            )
        };
        let trust = [is_trusted(CLIENT_AUTH)?, is_trusted(SERVER_AUTH)?];
        Some(Certificate {
            trust,
            ..Self::parse(&der[..der.len() - rest.len()])?
        })
    }

    /// Return whether OpenSSL's trust settings accept or reject it for a role, if they say either.
    pub fn is_trusted(&self, role: Role) -> Option<bool> {
        self.trust[role as usize]
    }

    /// Return the bytes that the signature covers.
    pub fn signed(&self) -> Option<&[u8]> {
        let content = AnyRef::from_der(&self.der).ok()?.value();
        let (_, rest) = AnyRef::from_der_partial(content).ok()?;
        Some(&content[..content.len() - rest.len()])
    }

    /// Return the content of an extension, which is empty if the extension is malformed.
    pub fn extension(&self, id: &str) -> Option<&[u8]> {
        let found = self
            .extensions
            .iter()
            .find(|extension| extension.id == id)?;
        Some(AnyRef::from_der(&found.value).map_or(&[], AnyRef::value))
    }

    /// Return the elements of an extension, of which a malformed extension has none.
    pub fn list(&self, id: &str) -> Option<Vec<AnyRef<'_>>> {
        Some(elements(self.extension(id)?).unwrap_or_default())
    }

    /// Return whether an extension has one of these bits in its first byte, if the extension is
    /// present.
    pub fn has_bit(&self, id: &str, bits: u8) -> Option<bool> {
        Some(
            self.extension(id)?
                .get(1)
                .is_some_and(|byte| byte & bits != 0),
        )
    }

    /// Return the values of an attribute of the subject.
    pub fn attributes(&self, id: &str) -> Vec<String> {
        let found = attributes(&self.subject.der).filter(|&(_, kind, _)| oid(kind) == id);
        // Without its zeros, a name in UTF-16 is readable too.
        found
            .map(|(.., value)| String::from_utf8_lossy(value.value()).replace('\0', ""))
            .collect()
    }

    pub fn common_names(&self) -> Vec<String> {
        self.attributes(COMMON_NAME)
    }

    /// Return what messages call the certificate.
    pub fn name(&self) -> String {
        let quoted = |name: String| {
            format!(
                "'{}'",
                String::from_iter(name.chars().take(64).flat_map(char::escape_debug))
            )
        };
        self.common_names()
            .pop()
            .map_or("without a common name".into(), quoted)
    }

    /// Return whether this certificate names `issuer` as its issuer. The signature is not checked.
    pub fn names_as_issuer(&self, issuer: &Certificate) -> bool {
        if !self.issuer.matches(&issuer.subject) {
            return false;
        }
        let wanted = self.list(AUTHORITY_KEY_ID).unwrap_or_default();
        tagged(&wanted, 0)
            .zip(issuer.extension(SUBJECT_KEY_ID))
            .is_none_or(|(wanted, id)| wanted == id)
            && tagged(&wanted, 2).is_none_or(|serial| serial == issuer.serial)
    }

    /// Return whether OpenSSL takes the certificate for self-signed, which it does without checking
    /// the signature.
    pub fn is_self_signed(&self) -> bool {
        // The identifiers of a family of algorithms, such as RSA or ECDSA, share their first arcs.
        let family = |algorithm: &[u8]| Vec::from_iter(algorithm.iter().skip(2).take(5).copied());
        self.names_as_issuer(self)
            && family(&self.signature_algorithm) == family(&self.key_algorithm)
    }
}

/// Split bytes into consecutive DER elements.
pub fn elements(mut der: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    let mut found = Vec::new();
    while !der.is_empty() {
        let (element, rest) = AnyRef::from_der_partial(der).ok()?;
        found.push(element);
        der = rest;
    }
    Some(found)
}

/// Return the elements of an encoded sequence.
pub fn sequence(der: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    elements(
        AnyRef::from_der(der)
            .ok()
            .filter(|element| element.tag() == Tag::Sequence)?
            .value(),
    )
}

/// Return the content of the first element with this context-specific tag.
pub fn tagged<'a>(elements: &[AnyRef<'a>], number: u32) -> Option<&'a [u8]> {
    let found = elements.iter().find(|element| {
        element.tag().is_context_specific() && element.tag().number() == TagNumber(number)
    });
    found.map(|element| element.value())
}

/// Return an object identifier in dotted form.
pub fn oid(element: AnyRef) -> String {
    element
        .decode_as::<ObjectIdentifier>()
        .map_or("(unreadable)".into(), |id| id.to_string())
}

fn extension(element: AnyRef) -> Option<Extension> {
    let [id, ref flag @ .., value] = elements(element.value())?[..] else {
        return None;
    };
    Some(Extension {
        id: oid(id),
        is_critical: flag.iter().any(|flag| flag.value() != [0]),
        value: value.value().into(),
    })
}

/// Return a time as Unix time, or 0 if it is before 1970.
fn unix_time(time: AnyRef) -> Option<u64> {
    let since_1970 = match (time.tag(), time.value()) {
        (Tag::UtcTime, [b'5' | b'6', ..]) => return Some(0),
        (Tag::UtcTime, _) => time.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        (_, digits) if digits < b"1970".as_slice() => return Some(0),
        _ => time.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    Some(since_1970.as_secs())
}
