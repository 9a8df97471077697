//! The wire formats and hashes for the handshake messages: greeting, hello and welcome.

use super::constants_gen::{
    CLIENT_MAC_BYTES, CLIENT_NONCE_BYTES, GREETING_BYTES, GREETING_MAGIC, MAC_CONTEXT_CLIENT,
    MAC_CONTEXT_SERVER, MODE_CLUSTER, MODE_STANDALONE, NONCE_CONTEXT, OP_HELLO, PROOF_BYTES,
    PROTOCOL_VERSION,
};
use super::requests::begin;
use super::{Malformed, malformed};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

/// The first message that a server sends.
#[derive(Debug, Clone, Copy)]
pub struct Greeting {
    /// The raw greeting bytes.
    pub raw: [u8; GREETING_BYTES],
}

impl Greeting {
    /// Parses a complete greeting. The mode is checked only if the server supports this client's
    /// protocol version.
    pub fn parse(data: &[u8]) -> Result<Self, Malformed> {
        let raw: [u8; GREETING_BYTES] = data
            .try_into()
            .map_err(|_| malformed("stream", format!("a greeting of {} bytes", data.len())))?;
        if !Self::may_begin(data) {
            return Err(malformed("body", "no greeting from a ticketing server"));
        }
        let greeting = Self { raw };
        if greeting.speaks_our_version()
            && ![MODE_STANDALONE, MODE_CLUSTER].contains(&greeting.mode())
        {
            return Err(malformed(
                "body",
                format!("mode {} is unknown", greeting.mode()),
            ));
        }
        Ok(greeting)
    }

    /// Returns whether these bytes could be the start of a greeting.
    #[must_use]
    pub fn may_begin(data: &[u8]) -> bool {
        let length = data.len().min(GREETING_MAGIC.len());
        data[..length] == GREETING_MAGIC[..length]
    }

    #[must_use]
    pub fn min_version(&self) -> u8 {
        self.raw[6]
    }

    #[must_use]
    pub fn max_version(&self) -> u8 {
        self.raw[7]
    }

    #[must_use]
    pub fn mode(&self) -> u8 {
        self.raw[8]
    }

    #[must_use]
    pub fn slot(&self) -> u8 {
        self.raw[9]
    }

    #[must_use]
    pub fn nonce(&self) -> &[u8] {
        &self.raw[10..]
    }

    /// Returns whether the server supports this client's protocol version.
    #[must_use]
    pub fn speaks_our_version(&self) -> bool {
        (self.min_version()..=self.max_version()).contains(&PROTOCOL_VERSION)
    }
}

/// Derives the client's nonce from the seed and the connection number. The result is deterministic.
#[must_use]
pub fn client_nonce(seed: &[u8], connection: u64) -> [u8; CLIENT_NONCE_BYTES] {
    let digest = [NONCE_CONTEXT, seed, &connection.to_be_bytes()]
        .iter()
        .fold(Sha256::new(), Sha256::chain_update);
    let digest = digest.finalize();
    let mut nonce = [0; CLIENT_NONCE_BYTES];
    nonce.copy_from_slice(&digest[..CLIENT_NONCE_BYTES]);
    nonce
}

fn mac_of(secret: &[u8], parts: &[&[u8]]) -> Hmac<Sha256> {
    let mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC accepts keys of any length");
    parts.iter().fold(mac, Mac::chain_update)
}

/// The message in which a client identifies itself.
#[derive(Debug, Clone, Copy)]
pub struct Hello<'a> {
    pub version: u8,
    pub client_id: u64,
    pub connection: u32,
    pub client_nonce: &'a [u8],
    pub label: &'a [u8],
}

impl Hello<'_> {
    fn identity(&self) -> Vec<u8> {
        let mut identity = vec![self.version];
        identity.extend_from_slice(&self.client_id.to_be_bytes());
        identity.extend_from_slice(&self.connection.to_be_bytes());
        identity.extend_from_slice(self.client_nonce);
        identity
    }

    /// Computes the MAC that authenticates the client's hello frame.
    #[must_use]
    pub fn mac(&self, secret: &[u8], greeting: &[u8]) -> [u8; CLIENT_MAC_BYTES] {
        mac_of(
            secret,
            &[MAC_CONTEXT_CLIENT, greeting, &self.identity(), self.label],
        )
        .finalize()
        .into_bytes()
        .into()
    }

    /// Builds the hello (H) frame, including the MAC.
    #[must_use]
    pub fn frame(&self, secret: &[u8], greeting: &[u8]) -> Vec<u8> {
        let identity = self.identity();
        let mut frame = begin(
            OP_HELLO,
            identity.len() + CLIENT_MAC_BYTES + self.label.len(),
        );
        frame.extend_from_slice(&identity);
        frame.extend_from_slice(&self.mac(secret, greeting));
        frame.extend_from_slice(self.label);
        frame
    }
}

/// The fields of the server's welcome frame. The server's proof is a MAC over these fields, the
/// greeting and the client's nonce.
#[derive(Debug, Clone, Copy)]
pub struct Welcome<'a> {
    pub role: u8,
    pub keepalive_s: u16,
    pub fingerprint: &'a [u8],
    pub leader: &'a [u8],
}

impl Welcome<'_> {
    /// Computes the proof that authenticates the server's welcome frame.
    #[must_use]
    pub fn proof(&self, secret: &[u8], greeting: &[u8], client_nonce: &[u8]) -> [u8; PROOF_BYTES] {
        self.mac(secret, greeting, client_nonce)
            .finalize()
            .into_bytes()
            .into()
    }

    /// Verifies a proof in constant time.
    #[must_use]
    pub fn is_proven(
        &self,
        secret: &[u8],
        greeting: &[u8],
        client_nonce: &[u8],
        proof: &[u8],
    ) -> bool {
        self.mac(secret, greeting, client_nonce)
            .verify_slice(proof)
            .is_ok()
    }

    fn mac(&self, secret: &[u8], greeting: &[u8], client_nonce: &[u8]) -> Hmac<Sha256> {
        let keepalive = self.keepalive_s.to_be_bytes();
        let parts: [&[u8]; 7] = [
            MAC_CONTEXT_SERVER,
            greeting,
            client_nonce,
            &[self.role],
            &keepalive,
            self.fingerprint,
            self.leader,
        ];
        mac_of(secret, &parts)
    }
}
