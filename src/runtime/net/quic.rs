//! The configuration of QUIC and TLS, and the authentication of the peer in a handshake.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn_proto::crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig};
use quinn_proto::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use quinn_proto::rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use quinn_proto::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use quinn_proto::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use quinn_proto::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use quinn_proto::rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use quinn_proto::rustls::sign::CertifiedKey;
use quinn_proto::rustls::{self, DigitallySignedStruct, DistinguishedName, SignatureScheme};
use quinn_proto::{
    ClientConfig, Connection, ConnectionError, ConnectionId, ConnectionIdGenerator, Endpoint,
    EndpointConfig, FixedLengthConnectionIdParser, FrameStats, InvalidCid, ProtectedHeader,
    ServerConfig, TokenStore, TransportConfig, TransportErrorCode, ValidationTokenConfig, VarInt,
};
use ring::hmac;

use super::keys::{PublicKey, SecretKey};
use super::refusal::Refusal;
use super::wire::{DATAGRAM_BYTES_MAX, PREFIX};
use crate::Identity;

/// The maximum size of the messages that one session queues, unsent or unacknowledged, in bytes.
pub(super) const BACKLOG_BYTES_MAX: usize = 32 << 20;
/// The time without a packet after which a session ends.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(30);

/// The number of bytes that a member may send beyond what the receiver has read. This window bounds
/// the memory of a session, and suffices for 800 Mbit/s at a round-trip time of 80 ms.
const RECEIVE_WINDOW_BYTES: u32 = 8 << 20;
/// The maximum number of long messages in flight in one direction of a session. Each long message
/// has its own stream.
const STREAMS_MAX: u32 = 256;
/// The round-trip time that is assumed until one has been measured. With RFC 9002's default of 333
/// ms, a lost handshake packet would cost a second.
const INITIAL_ROUND_TRIP: Duration = Duration::from_millis(30);
/// The versions of the format of the data in a session that this build speaks.
pub const WIRE_VERSIONS: RangeInclusive<u32> = 1..=1;
/// The TLS alert `no_application_protocol` (RFC 7301, §3.2).
const NO_COMMON_PROTOCOL: u8 = 120;
/// The lengths of the random part of a connection id, and of the whole id, in bytes.
const NONCE_BYTES: usize = 5;
const CONNECTION_ID_BYTES: usize = 8;

/// The QUIC endpoint of a node.
#[derive(Debug)]
pub(super) struct Quic {
    pub(super) endpoint: Endpoint,
    client: ClientConfig,
    ids: ConnectionIds,
}

impl Quic {
    /// `seed` determines all random choices that affect the length or the timing of a packet, so
    /// that a simulation is reproducible. The secrets of TLS always come from the operating system.
    pub(super) fn new(identity: &Identity, secret: &SecretKey, seed: [u8; 32]) -> Self {
        let (mut client, mut server) = tls(secret).expect("ring supports TLS 1.3 with Ed25519");
        client.alpn_protocols = versions(identity);
        server.alpn_protocols = versions(identity);
        let transport = Arc::new(transport());

        let client = QuicClientConfig::try_from(client).expect("ring has QUIC's initial cipher");
        let mut client = ClientConfig::new(Arc::new(client));
        client.transport_config(Arc::clone(&transport));

        let server = QuicServerConfig::try_from(server).expect("ring has QUIC's initial cipher");
        let mut server = ServerConfig::with_crypto(Arc::new(server));
        let mut tokens = ValidationTokenConfig::default();
        tokens.sent(0);
        server
            .transport_config(transport)
            .validation_token_config(tokens)
            .migration(false);

        // These keys are the same after a restart. So the new process recognizes the packets of the
        // old one's sessions, and answers them with stateless resets (RFC 9000, §10.3).
        let master = hmac::Key::new(hmac::HMAC_SHA256, &secret.pkcs8());
        let derive = |purpose| {
            let derived = hmac::sign(
                &master,
                format!("{purpose} of {}", identity.node).as_bytes(),
            );
            hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref())
        };
        let ids = ConnectionIds {
            nonce_key: hmac::Key::new(hmac::HMAC_SHA256, &seed),
            tag_key: derive("connection ids"),
            count: 0,
        };
        let generator = ids.clone();
        let mut config = EndpointConfig::new(Arc::new(derive("stateless reset")));
        config
            .cid_generator(move || Box::new(generator.clone()))
            .min_reset_interval(Duration::from_millis(1))
            .grease_quic_bit(false)
            .max_udp_payload_size(DATAGRAM_BYTES_MAX.try_into().unwrap_or(u16::MAX))
            .expect("1,200 bytes are QUIC's minimum");
        Self {
            endpoint: Endpoint::new(Arc::new(config), Some(Arc::new(server)), false, Some(seed)),
            client,
            ids,
        }
    }

    /// The configuration of one handshake, whose first packet has this connection id and token.
    pub(super) fn client(&self, (id, token): (ConnectionId, Vec<u8>)) -> ClientConfig {
        let mut client = self.client.clone();
        client
            .initial_dst_cid_provider(Arc::new(move || id))
            .token_store(Arc::new(Token(token.into())));
        client
    }

    /// If a packet of a handshake is not for a connection of this node, returns its connection id
    /// and its token, which may be empty. Only the header is read, and nothing is decrypted.
    pub(super) fn opening<'a>(&self, packet: &'a [u8]) -> Option<(ConnectionId, &'a [u8])> {
        let parser = FixedLengthConnectionIdParser::new(CONNECTION_ID_BYTES);
        let mut cursor = std::io::Cursor::new(packet.into());
        match ProtectedHeader::decode(&mut cursor, &parser, &[1], false) {
            Ok(header) if self.ids.validate(header.dst_cid()).is_ok() => None,
            Ok(ProtectedHeader::Initial(it)) => Some((it.dst_cid, &packet[it.token_pos])),
            Ok(_) | Err(_) => Some((ConnectionId::new(&[]), &[])),
        }
    }
}

/// The token of one handshake, in the form in which QUIC asks for it.
struct Token(Bytes);

impl TokenStore for Token {
    fn insert(&self, _: &str, _: Bytes) {}

    fn take(&self, _: &str) -> Option<Bytes> {
        Some(self.0.clone())
    }
}

/// Each pair of a wire version and a revision that the node speaks, the latest first, as the name
/// of an application protocol. TLS picks the first that both sides have (RFC 7301).
fn versions(identity: &Identity) -> Vec<Vec<u8>> {
    let names = WIRE_VERSIONS.rev().flat_map(|wire| {
        let revisions = identity.revisions.clone().rev();
        revisions.map(move |revision| format!("quorate/{wire}/{revision}").into_bytes())
    });
    names.collect()
}

/// The revision of the protocol's messages on which a completed handshake has agreed.
pub(super) fn agreed_revision(connection: &Connection) -> Option<u32> {
    let data = connection.crypto_session().handshake_data()?;
    let name = String::from_utf8(data.downcast::<HandshakeData>().ok()?.protocol?).ok()?;
    name.rsplit('/').next()?.parse().ok()
}

/// The reason to report for a failed handshake, if the two sides have no version in common.
pub(super) fn refusal(error: &ConnectionError) -> Option<Refusal> {
    let code = TransportErrorCode::crypto(NO_COMMON_PROTOCOL);
    let is_own = matches!(error, ConnectionError::TransportError(it) if it.code == code);
    let is_told = matches!(error, ConnectionError::ConnectionClosed(it) if it.error_code == code);
    (is_own || is_told).then_some(Refusal::WrongVersion)
}

fn transport() -> TransportConfig {
    let mut config = TransportConfig::default();
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .max_concurrent_uni_streams(STREAMS_MAX.into())
        .max_idle_timeout(IDLE_MAX.try_into().ok())
        .receive_window(RECEIVE_WINDOW_BYTES.into())
        .stream_receive_window(RECEIVE_WINDOW_BYTES.into())
        .send_window(BACKLOG_BYTES_MAX as u64)
        // Streams are read in order, so each is sent to its end before the next begins.
        .send_fairness(false)
        .initial_rtt(INITIAL_ROUND_TRIP)
        .mtu_discovery_config(None);
    config
}

fn tls(secret: &SecretKey) -> Result<(rustls::ClientConfig, rustls::ServerConfig), rustls::Error> {
    #[allow(
        deprecated,
        reason = "ring has no post-quantum key exchange, which `net` states"
    )]
    let mut provider = crypto::ring::default_provider();
    provider.kx_groups = vec![crypto::ring::kx_group::X25519];
    let provider = Arc::new(provider);
    let verifier = Arc::new(ProofOfKey(provider.signature_verification_algorithms));
    let signer = crypto::ring::sign::any_eddsa_type(&secret.pkcs8().as_slice().into())?;
    let public = CertificateDer::from(secret.public().subject_public_key_info());
    let key = Arc::new(CertifiedKey::new(vec![public], signer));

    let mut client = rustls::ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
            Arc::clone(&key),
        )));
    let mut server = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(key)));
    // Session resumption is off, so that every handshake proves the member's current key.
    client.resumption = Resumption::disabled();
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok((client, server))
}

/// True if the other side of a completed handshake has proved that it owns this key.
pub(super) fn has_proved(connection: &Connection, key: &PublicKey) -> bool {
    let proved = connection.crypto_session().peer_identity();
    let proved = proved.and_then(|proved| proved.downcast::<Vec<CertificateDer<'_>>>().ok());
    proved.is_some_and(|proved| *proved == [key.subject_public_key_info().into()])
}

/// A TLS verifier that accepts any key whose owner signs the handshake. [`has_proved`] then checks
/// that the key belongs to the expected member, before the session sends or reads anything.
#[derive(Debug)]
struct ProofOfKey(WebPkiSupportedAlgorithms);

/// Implements the methods that the verifiers of clients and servers have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Err(rustls::PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let key = key.as_ref().into();
            crypto::verify_tls13_signature_with_raw_key(message, &key, signature, &self.0)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for ProofOfKey {
    verify_signatures!();

    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for ProofOfKey {
    verify_signatures!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }
}

/// A generator of connection ids. An id consists of a nonce, which only the seed predicts, and a
/// tag by which the node recognizes it. Packets with other ids get no stateless reset.
#[derive(Clone, Debug)]
struct ConnectionIds {
    nonce_key: hmac::Key,
    tag_key: hmac::Key,
    count: u64,
}

impl ConnectionIds {
    /// The id that begins with the first bytes of `nonce`, if there are enough of them.
    fn with_tag(&self, nonce: &[u8]) -> Option<ConnectionId> {
        let nonce = nonce.get(..NONCE_BYTES)?;
        let tagged = [nonce, hmac::sign(&self.tag_key, nonce).as_ref()].concat();
        Some(ConnectionId::new(&tagged[..CONNECTION_ID_BYTES]))
    }
}

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        loop {
            self.count += 1;
            let nonce = hmac::sign(&self.nonce_key, &self.count.to_le_bytes());
            // The id comes right after the first byte of a short-header packet. Ids that could make
            // such a packet look like a plain datagram are skipped.
            if let Some(id) = self.with_tag(nonce.as_ref())
                && !id.starts_with(&PREFIX[1..])
            {
                return id;
            }
        }
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        let is_own = self.with_tag(id) == Some(*id);
        is_own.then_some(()).ok_or(InvalidCid)
    }

    fn cid_len(&self) -> usize {
        CONNECTION_ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// Returns the total number of QUIC frames in `counts`, of the kinds that members send each other.
pub(super) fn frames(counts: &FrameStats) -> u64 {
    let flow_control = counts.max_data + counts.max_stream_data + counts.max_streams_uni;
    let blocked = counts.data_blocked + counts.stream_data_blocked + counts.streams_blocked_uni;
    let handshake = counts.crypto + u64::from(counts.handshake_done);
    let ids = counts.new_connection_id + counts.retire_connection_id;
    let probes = counts.ping + counts.immediate_ack;
    counts.acks
        + counts.datagram
        + counts.stream
        + flow_control
        + blocked
        + handshake
        + ids
        + probes
}
