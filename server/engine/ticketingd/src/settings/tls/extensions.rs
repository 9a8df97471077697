//! Collects what the rules need from a certificate's extensions (RFC 5280, section 4.2).

use x509_parser::asn1_rs::{Any, FromDer, Oid, Tag};
use x509_parser::extensions::{
    BasicConstraints, GeneralName, GeneralSubtree, KeyUsage, NSCertType, ParsedExtension,
    X509Extension,
};
use x509_parser::oid_registry as ids;

use super::certificate::content;

/// The extensions that the rules read. x509-parser skips a malformed one, which would lift its
/// limits.
const NEEDED: [(Oid, &str); 8] = [
    (ids::OID_X509_EXT_BASIC_CONSTRAINTS, "basicConstraints"),
    (ids::OID_X509_EXT_KEY_USAGE, "keyUsage"),
    (ids::OID_X509_EXT_EXTENDED_KEY_USAGE, "extendedKeyUsage"),
    (ids::OID_X509_EXT_CERT_TYPE, "nsCertType"),
    (ids::OID_X509_EXT_SUBJECT_ALT_NAME, "subjectAltName"),
    (ids::OID_X509_EXT_NAME_CONSTRAINTS, "nameConstraints"),
    (
        ids::OID_X509_EXT_SUBJECT_KEY_IDENTIFIER,
        "subjectKeyIdentifier",
    ),
    (
        ids::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER,
        "authorityKeyIdentifier",
    ),
];
const EMAIL_TAG: Tag = Tag(1);
const HOST_TAG: Tag = Tag(2);

/// The names in a list, by their kind. Other kinds are left out.
#[derive(Debug, Default)]
pub struct Names {
    pub hosts: Vec<String>,
    pub emails: Vec<String>,
    pub ip_addresses: Vec<Vec<u8>>,
}

impl Names {
    fn new<'a>(all: impl IntoIterator<Item = &'a GeneralName<'a>>) -> Self {
        let mut names = Names::default();
        let lossy = |bytes| String::from_utf8_lossy(bytes).into_owned();
        for name in all {
            match *name {
                GeneralName::DNSName(host) => names.hosts.push(host.into()),
                GeneralName::RFC822Name(email) => names.emails.push(email.into()),
                GeneralName::IPAddress(address) => names.ip_addresses.push(address.into()),
                // A name that isn't UTF-8 still counts, because an empty list allows more.
                GeneralName::Invalid(HOST_TAG, host) => names.hosts.push(lossy(host)),
                GeneralName::Invalid(EMAIL_TAG, email) => names.emails.push(lossy(email)),
                _ => {}
            }
        }
        names
    }

    fn of_subtrees(subtrees: &Option<Vec<GeneralSubtree>>) -> Self {
        Names::new(subtrees.iter().flatten().map(|subtree| &subtree.base))
    }
}

#[derive(Debug, Default)]
pub struct Extensions {
    pub critical: Vec<Oid<'static>>,
    /// The name of an extension that the rules need, but can't read. The other fields are then
    /// incomplete.
    pub malformed: Option<&'static str>,
    pub basic_constraints: Option<BasicConstraints>,
    pub key_usage: Option<KeyUsage>,
    /// Whether the extended key usage has each `Role`.
    pub purposes: Option<[bool; 2]>,
    pub netscape_type: Option<NSCertType>,
    pub alternative_names: Names,
    /// The content of the DER element, for webpki. `permitted` and `excluded` have its names.
    pub name_constraints: Option<Vec<u8>>,
    pub permitted: Names,
    pub excluded: Names,
    pub key_id: Option<Vec<u8>>,
    pub issuer_key_id: Option<Vec<u8>>,
    pub issuer_serial: Option<Vec<u8>>,
}

impl Extensions {
    /// If an extension is repeated, the first one counts.
    pub fn new(all: &[X509Extension]) -> Self {
        let critical = all.iter().filter(|extension| extension.critical);
        let mut found = Extensions {
            critical: critical.map(|extension| extension.oid.to_owned()).collect(),
            ..Extensions::default()
        };
        for (id, name) in NEEDED {
            let first = all.iter().find(|extension| extension.oid == id);
            if first.is_some_and(|extension| found.add(extension).is_none()) {
                found.malformed = Some(name);
            }
        }
        found
    }

    /// Return None if the extension is malformed.
    fn add(&mut self, extension: &X509Extension) -> Option<()> {
        match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(constraints) => {
                self.basic_constraints = Some(constraints.clone());
            }
            ParsedExtension::KeyUsage(usage) => self.key_usage = Some(*usage),
            ParsedExtension::ExtendedKeyUsage(usage) => {
                self.purposes = Some([usage.client_auth, usage.server_auth]);
            }
            ParsedExtension::NSCertType(kind) => self.netscape_type = Some(*kind),
            ParsedExtension::SubjectAlternativeName(names) => {
                self.alternative_names = Names::new(&names.general_names);
            }
            ParsedExtension::NameConstraints(constraints) => {
                // x509-parser stops at a malformed list without an error, so nothing may be left.
                let lists = [
                    &constraints.permitted_subtrees,
                    &constraints.excluded_subtrees,
                ];
                let der = content(extension.value)?;
                let mut rest = der;
                for _ in lists.into_iter().flatten() {
                    (rest, _) = Any::from_der(rest).ok()?;
                }
                if !rest.is_empty() {
                    return None;
                }
                self.name_constraints = Some(der.into());
                [self.permitted, self.excluded] = lists.map(Names::of_subtrees);
            }
            ParsedExtension::SubjectKeyIdentifier(id) => self.key_id = Some(id.0.into()),
            ParsedExtension::AuthorityKeyIdentifier(issuer) => {
                self.issuer_key_id = issuer.key_identifier.as_ref().map(|id| id.0.into());
                self.issuer_serial = issuer.authority_cert_serial.map(Vec::from);
            }
            _ => return None,
        }
        Some(())
    }
}
