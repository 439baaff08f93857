//! The configuration of QUIC and TLS, and the authentication of the peer in a handshake.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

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
    ClientConfig, Connection, ConnectionId, ConnectionIdGenerator, Endpoint, EndpointConfig,
    FrameStats, NoneTokenStore, ServerConfig, TransportConfig, ValidationTokenConfig, VarInt,
};
use quorate_machine::NodeId;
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
/// The version of the format of the data in a session. It is the last label of the TLS server name.
const VERSION: &str = "quorate-1";
const CONNECTION_ID_BYTES: usize = 8;

/// Creates the endpoint of a node, and the configuration of the connections that it opens.
///
/// `seed` determines all random choices that affect the length or the timing of a packet, so that a
/// simulation is reproducible. The secrets of TLS always come from the operating system.
pub(super) fn endpoint(me: NodeId, secret: &SecretKey, seed: [u8; 32]) -> (Endpoint, ClientConfig) {
    let (client, server) = tls(secret).expect("ring supports TLS 1.3 with Ed25519");
    let transport = Arc::new(transport());
    let ids = ConnectionIds {
        key: hmac::Key::new(hmac::HMAC_SHA256, &seed),
        count: Arc::default(),
    };

    let client = QuicClientConfig::try_from(client).expect("ring has QUIC's initial cipher");
    let mut client = ClientConfig::new(Arc::new(client));
    let initial_ids = ids.clone();
    client
        .transport_config(Arc::clone(&transport))
        .token_store(Arc::new(NoneTokenStore))
        .initial_dst_cid_provider(Arc::new(move || initial_ids.next()));

    let server = QuicServerConfig::try_from(server).expect("ring has QUIC's initial cipher");
    let mut server = ServerConfig::with_crypto(Arc::new(server));
    let mut tokens = ValidationTokenConfig::default();
    tokens.sent(0);
    server
        .transport_config(transport)
        .validation_token_config(tokens)
        .migration(false);

    // The key of stateless resets (RFC 9000, §10.3) is the same after a restart, so that the new
    // process can tell the other members at once that their sessions are gone.
    let master = hmac::Key::new(hmac::HMAC_SHA256, &secret.pkcs8());
    let derived = hmac::sign(&master, format!("stateless reset of {me}").as_bytes());
    let reset_key = hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref());
    let mut config = EndpointConfig::new(Arc::new(reset_key));
    config
        .cid_generator(move || Box::new(ids.clone()))
        .min_reset_interval(Duration::from_millis(1))
        .grease_quic_bit(false)
        .max_udp_payload_size(DATAGRAM_BYTES_MAX.try_into().unwrap_or(u16::MAX))
        .expect("1,200 bytes are QUIC's minimum");
    let server = Some(Arc::new(server));
    let endpoint = Endpoint::new(Arc::new(config), server, false, Some(seed));
    (endpoint, client)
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

/// The facts on which both sides of a session must agree. The side that opens the session sends
/// them as the dot-separated labels of the TLS server name, which the handshake authenticates.
pub(super) struct Labels<'a> {
    pub(super) identity: &'a Identity,
    pub(super) has_keys: bool,
    pub(super) client: NodeId,
    pub(super) server: NodeId,
}

impl Labels<'_> {
    /// Each label, with the reason to refuse a handshake in which it differs.
    fn all(&self) -> [(String, Refusal); 6] {
        let (mode, other_mode) = if self.has_keys {
            ("keys", Refusal::Unprotected)
        } else {
            ("no-keys", Refusal::Protected)
        };
        let digest = self.identity.wire_digest();
        [
            (self.client.to_string(), Refusal::WrongAddress),
            (self.server.to_string(), Refusal::NotForUs),
            (format!("p{digest:08x}"), Refusal::WrongParameters),
            (format!("c{}", self.identity.cluster), Refusal::WrongCluster),
            (mode.into(), other_mode),
            (VERSION.into(), Refusal::WrongVersion),
        ]
    }

    pub(super) fn server_name(&self) -> String {
        self.all().map(|(label, _)| label).join(".")
    }

    /// Compares the labels with those that the client of an accepted connection sent.
    pub(super) fn check(&self, connection: &Connection) -> Result<(), Refusal> {
        let data = connection.crypto_session().handshake_data();
        let data = data.and_then(|data| data.downcast::<HandshakeData>().ok());
        let name = data.and_then(|data| data.server_name).unwrap_or_default();
        let mut sent = name.rsplit('.');
        // The comparison starts at the last label, the version, because a mismatch there would
        // explain mismatches in the other labels.
        for (label, refusal) in self.all().into_iter().rev() {
            if sent.next() != Some(&label) {
                return Err(refusal);
            }
        }
        Ok(())
    }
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

/// A generator of connection ids that are derived from a seed. They are reproducible with the seed,
/// and unpredictable without it.
#[derive(Clone)]
struct ConnectionIds {
    key: hmac::Key,
    count: Arc<AtomicU64>,
}

impl ConnectionIds {
    fn next(&self) -> ConnectionId {
        loop {
            let count = self.count.fetch_add(1, Ordering::Relaxed);
            let tag = hmac::sign(&self.key, &count.to_le_bytes());
            // The id comes right after the first byte of a short-header packet. Ids that could make
            // such a packet look like a plain datagram are skipped.
            if !tag.as_ref().starts_with(&PREFIX[1..]) {
                return ConnectionId::new(&tag.as_ref()[..CONNECTION_ID_BYTES]);
            }
        }
    }
}

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        self.next()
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
