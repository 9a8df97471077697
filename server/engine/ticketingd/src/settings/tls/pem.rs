//! Finds every block in a PEM file, or says why it can't. rustls's own reader silently skips a
//! block that is indented, isn't UTF-8 or follows a byte order mark. `spec/certificates.toml` has
//! the cases.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use ticketing_table::constants_gen::TLS_FILE_BYTES_MAX;

use super::certificate::Certificate;
use crate::settings::lines::Parsed;

const DASHES: &str = "-----";

struct Block {
    line: usize,
    label: String,
    body: String,
}

impl Block {
    fn decode<T: PemObject>(&self, label: &str) -> Option<T> {
        let body: String = self.body.split_ascii_whitespace().collect();
        T::from_pem_slice(
            format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n").as_bytes(),
        )
        .ok()
    }
}

/// Return a file's contents, unless it is too large.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let limit = TLS_FILE_BYTES_MAX as u64;
    let mut content = Vec::new();
    if File::open(path)?
        .take(limit + 1)
        .read_to_end(&mut content)? as u64
        > limit
    {
        return Err(io::Error::other(format!(
            "it is larger than {} MiB",
            limit >> 20
        )));
    }
    Ok(content)
}

/// Return a file's certificates, of which there is at least one.
pub fn certificates(content: &[u8]) -> Parsed<Vec<Certificate>> {
    refuse_binary("certificate", content)?;
    let mut found = Vec::new();
    for block in blocks(content)? {
        let Block { line, label, .. } = &block;
        let parse = match label.as_str() {
            "CERTIFICATE" | "X509 CERTIFICATE" => Certificate::parse,
            "TRUSTED CERTIFICATE" => Certificate::parse_trusted,
            "PKCS7" | "CMS" => {
                return Err(format!(
                    "line {line}: a {label} block can't be used; convert it with openssl pkcs7 \
                     -print_certs"
                ));
            }
            _ => continue,
        };
        let certificate = block
            .decode::<CertificateDer>("CERTIFICATE")
            .and_then(|der| parse(&der));
        found.push(certificate.ok_or_else(|| format!("line {line}: the certificate is damaged"))?);
    }
    if found.is_empty() {
        return Err(instead_of("certificate", content));
    }
    Ok(found)
}

/// Return a file's first private key.
pub fn key(content: &[u8]) -> Parsed<PrivateKeyDer<'static>> {
    refuse_binary("private key", content)?;
    let block = blocks(content)?
        .into_iter()
        .find(|block| block.label.ends_with("PRIVATE KEY"));
    let block = block.ok_or_else(|| instead_of("private key", content))?;
    if block.label.starts_with("ENCRYPTED") || block.body.contains(",ENCRYPTED") {
        return Err("is encrypted".into());
    }
    let Block { line, label, .. } = &block;
    block.decode(label).ok_or_else(|| {
        format!("line {line}: the {label} is damaged, or not PKCS #8, PKCS #1 or SEC 1")
    })
}

/// Say what a file contains that lacks a certificate or a private key.
fn instead_of(wanted: &str, content: &[u8]) -> String {
    let first = blocks(content).into_iter().flatten().next();
    let only = first.map_or(String::new(), |block| {
        format!(", only a {} block", block.label)
    });
    format!("contains no {wanted}{only}")
}

/// Refuse a file that isn't text, or of which a part isn't.
///
/// Text in UTF-16 or UTF-32 contains NUL. Other bytes between the blocks are harmless, and
/// `openssl pkcs12` writes names there in Latin-1.
fn refuse_binary(wanted: &str, content: &[u8]) -> Parsed<()> {
    let has_block = String::from_utf8_lossy(content).contains("-----BEGIN ");
    match binary_format(wanted, content) {
        Some(why) if !has_block => Err(why),
        _ if content.contains(&0) => {
            Err("contains NUL, so it is not PEM text; save the file as UTF-8".into())
        }
        _ => Ok(()),
    }
}

/// Say which binary format a file has, and how to convert it.
fn binary_format(wanted: &str, content: &[u8]) -> Option<String> {
    let key = ("a private key in DER format", "pkey -inform DER");
    let (kind, command) =
        match inside_sequence(content).map(|outer| (outer, inside_sequence(outer))) {
            Some(([2, 1, 3, ..], _)) if wanted == "certificate" => {
                ("a PKCS #12 (PFX) file", "pkcs12 -nokeys")
            }
            Some(([2, 1, 3, ..], _)) => ("a PKCS #12 (PFX) file", "pkcs12 -nocerts -nodes"),
            Some(([2, 1, 0 | 1, ..], _) | (_, Some([6, ..]))) => key,
            Some((_, Some([0xA0 | 2, ..]))) => ("a certificate in DER format", "x509 -inform DER"),
            Some(([6, 9, ..], _)) => (
                "a PKCS #7 file in DER format",
                "pkcs7 -inform DER -print_certs",
            ),
            _ => return None,
        };
    Some(format!(
        "is {kind}, not PEM; convert it with: openssl {command} -in FILE -out NEW.pem"
    ))
}

/// Return what follows the header of an ASN.1 sequence. Windows and Java may leave the length open.
fn inside_sequence(content: &[u8]) -> Option<&[u8]> {
    let [0x30, length @ ..=0x83, rest @ ..] = content else {
        return None;
    };
    rest.get(length.saturating_sub(0x80).into()..)
}

pub fn has_revocation_list(content: &[u8]) -> bool {
    blocks(content).is_ok_and(|blocks| blocks.iter().any(|block| block.label == "X509 CRL"))
}

fn blocks(content: &[u8]) -> Parsed<Vec<Block>> {
    let text = String::from_utf8_lossy(content)
        .replace('\u{FEFF}', "")
        .replace("\r\n", "\n");
    let unended = |block: Block| Err(format!("line {}: the block has no END line", block.line));
    let mut found = Vec::new();
    let mut open = None::<Block>;
    for (line, mut rest) in (1..).zip(text.split(['\n', '\r'])) {
        while let Some((before, is_end, label, after)) = marker(rest) {
            let before = before.trim_ascii();
            rest = after;
            match open.take() {
                Some(block) if is_end && label == block.label => found.push(Block {
                    body: block.body + before,
                    ..block
                }),
                Some(block) => return unended(block),
                None if before.starts_with('#') => break,
                None if is_end => {
                    return Err(format!(
                        "line {line}: the block that ends here has no BEGIN line"
                    ));
                }
                None if !before.is_empty() => {
                    return Err(format!("line {line}: there is text before -----BEGIN"));
                }
                None => {
                    open = Some(Block {
                        line,
                        label: label.into(),
                        body: String::new(),
                    })
                }
            }
        }
        if let Some(block) = &mut open {
            block.body += rest;
        }
    }
    open.map_or(Ok(found), unended)
}

/// Find the first BEGIN or END marker. Return the text before it, whether it is an END, its label,
/// and the text after it.
fn marker(text: &str) -> Option<(&str, bool, &str, &str)> {
    text.match_indices('-').find_map(|(at, _)| {
        let rest = text[at..].strip_prefix(DASHES)?;
        let end = rest.strip_prefix("END ");
        let rest = end.or_else(|| rest.strip_prefix("BEGIN "))?;
        let (label, after) = rest.split_once(DASHES)?;
        let is_label = label
            .bytes()
            .all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b' ' | b'.' | b'#'));
        is_label.then_some((&text[..at], end.is_some(), label, after))
    })
}
