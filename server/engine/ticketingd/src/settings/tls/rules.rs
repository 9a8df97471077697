//! The rules for a single certificate that OpenSSL applies in the reference, and webpki doesn't.

use std::time::{Duration, UNIX_EPOCH};

use der::{Tag, Tagged};

use super::certificate::*;

type Checked = Result<(), String>;

const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_ENCIPHERMENT: u8 = 0x20;
const KEY_AGREEMENT: u8 = 0x08;
const KEY_CERT_SIGN: u8 = 0x04;
const NETSCAPE_CLIENT: u8 = 0x80;
const NETSCAPE_SERVER: u8 = 0x40;
const NETSCAPE_CA: u8 = 0x04;
const EMAIL_ADDRESS: &str = "1.2.840.113549.1.9.1";

/// The extensions that webpki allows to be critical.
pub const KNOWN_TO_WEBPKI: [&str; 6] = [
    KEY_USAGE,
    ALTERNATIVE_NAMES,
    BASIC_CONSTRAINTS,
    NAME_CONSTRAINTS,
    CRL_POINTS,
    PURPOSES,
];
/// The extensions that the reference also allows to be critical. It checks no policies.
const KNOWN_TO_OPENSSL: [&str; 6] = [
    POLICIES,
    POLICY_MAPPINGS,
    POLICY_CONSTRAINTS,
    INHIBIT_ANY_POLICY,
    "1.3.6.1.5.5.7.48.1.5",
    NETSCAPE_TYPE,
];

/// Check the other side's own certificate, except for its validity period.
pub fn check_own(own: &Certificate, role: Role) -> Checked {
    let (usages, netscape_type) = match role {
        Role::Client => (DIGITAL_SIGNATURE | KEY_AGREEMENT, NETSCAPE_CLIENT),
        Role::Server => (
            DIGITAL_SIGNATURE | KEY_AGREEMENT | KEY_ENCIPHERMENT,
            NETSCAPE_SERVER,
        ),
    };
    let problem = if own.has_bit(KEY_USAGE, usages) == Some(false) {
        Some("has a key usage without digitalSignature".into())
    } else if own.has_bit(NETSCAPE_TYPE, netscape_type) == Some(false) {
        Some(format!(
            "has a Netscape certificate type that excludes {}",
            role.plural()
        ))
    } else {
        common_problem(own, role)
    };
    problem.map_or(Ok(()), |problem| {
        Err(format!("the certificate {} {problem}", own.name()))
    })
}

/// Check a CA that has `below` other CAs between itself and the client.
pub fn check_authority(
    ca: &Certificate,
    role: Role,
    is_root: bool,
    below: usize,
    now: u64,
) -> Checked {
    let constraints = ca.list(BASIC_CONSTRAINTS);
    let field = |tag| {
        constraints
            .iter()
            .flatten()
            .find(|field| field.tag() == tag)
    };
    let is_ca = match constraints {
        Some(_) => field(Tag::Boolean).is_some_and(|flag| flag.value() != [0]),
        // Old roots have no basic constraints.
        None => {
            let is_marked = ca.extension(KEY_USAGE).is_some()
                || ca.has_bit(NETSCAPE_TYPE, NETSCAPE_CA) == Some(true);
            is_root && (is_marked || !ca.is_version_3)
        }
    };
    let path_length =
        field(Tag::Integer).map(|length| length.decode_as::<u32>().unwrap_or(0) as usize);
    let date = |time| humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time));
    let problem = if !is_ca {
        "is not a CA: its basic constraints lack CA:TRUE".into()
    } else if ca.has_bit(KEY_USAGE, KEY_CERT_SIGN) == Some(false) {
        "has a key usage without keyCertSign".into()
    } else if now < ca.not_before {
        format!("is not valid before {}", date(ca.not_before))
    } else if now > ca.not_after {
        format!("expired at {}", date(ca.not_after))
    } else if let Some(most) = path_length.filter(|&most| below > most) {
        format!("has a path length of {most}, but the number of CAs below it is {below}")
    } else if let Some(problem) = common_problem(ca, role) {
        problem
    } else {
        return Ok(());
    };
    Err(format!(
        "the {} {} {problem}",
        if is_ca { "CA" } else { "signer" },
        ca.name()
    ))
}

fn common_problem(certificate: &Certificate, role: Role) -> Option<String> {
    let is_known = |id: &str| KNOWN_TO_WEBPKI.contains(&id) || KNOWN_TO_OPENSSL.contains(&id);
    if let Some(unknown) = certificate
        .extensions
        .iter()
        .find(|extension| extension.is_critical && !is_known(&extension.id))
    {
        return Some(format!("has the unknown critical extension {}", unknown.id));
    }
    let (purpose, purpose_name) = role.purpose();
    match (certificate.is_trusted(role), certificate.list(PURPOSES)) {
        (Some(false), _) => Some(format!("has trust settings that exclude {}", role.plural())),
        (None, Some(purposes)) if !purposes.iter().any(|&listed| oid(listed) == purpose) => {
            Some(format!("has an extended key usage without {purpose_name}"))
        }
        _ => None,
    }
}

/// Check the client's subject against a CA's name constraints. webpki checks only alternative
/// names.
pub fn check_subject(client: &Certificate, ca: &Certificate) -> Checked {
    let Some(constraints) = ca.list(NAME_CONSTRAINTS) else {
        return Ok(());
    };
    let has_dns_name = tagged(
        &client.list(ALTERNATIVE_NAMES).unwrap_or_default(),
        DNS_NAME,
    )
    .is_some();
    let hosts = client
        .common_names()
        .into_iter()
        .filter(|name| !has_dns_name && is_host(name));
    let addresses = client.attributes(EMAIL_ADDRESS).into_iter();
    for (kind, name) in hosts
        .map(|host| (DNS_NAME, host))
        .chain(addresses.map(|address| (EMAIL_NAME, address)))
    {
        let [permitted, excluded] = [0, 1].map(|number| {
            let subtrees = tagged(&constraints, number)
                .and_then(elements)
                .unwrap_or_default();
            let bases = subtrees
                .iter()
                .filter_map(|subtree| tagged(&elements(subtree.value())?, kind));
            Vec::from_iter(bases.map(|base| is_within(kind, &name, &String::from_utf8_lossy(base))))
        });
        if excluded.contains(&true) || !(permitted.is_empty() || permitted.contains(&true)) {
            return Err(format!(
                "the name constraints of the CA {} don't allow {}",
                ca.name(),
                client.name()
            ));
        }
    }
    Ok(())
}

fn is_host(name: &str) -> bool {
    let is_label = |label: &str| {
        let has_letters = !label.is_empty()
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        has_letters && !label.starts_with('-') && !label.ends_with('-')
    };
    name.contains('.') && name.split('.').all(is_label)
}

/// RFC 5280, section 4.2.1.10.
fn is_within(kind: u32, name: &str, base: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let base = base.to_ascii_lowercase();
    name.strip_suffix(&base).is_some_and(|rest| {
        let separator = if kind == DNS_NAME { '.' } else { '@' };
        rest.is_empty()
            || rest.ends_with(separator)
            || base.starts_with(['.', '@'])
            || base.is_empty()
    })
}
