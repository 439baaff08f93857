//! The configuration of QUIC and TLS, and the proof of a peer's key.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn_proto::crypto::rustls::{QuicClientConfig, QuicServerConfig};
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
    ClientConfig, Connection, ConnectionId, ServerConfig, TokenStore, TransportConfig,
};
use quorate_udp::{PublicKey, SecretKey};
use zeroize::Zeroizing;

/// The bytes that precede the key itself in the DER encodings of an Ed25519 secret key (PKCS #8)
/// and public key (SPKI), as given in RFC 8410.
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
const SPKI_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
/// The number of bytes that a peer may send beyond what the event loop has read. It bounds the
/// memory of a session, and suffices for 800 Mbit/s at a round-trip time of 80 ms.
const RECEIVE_WINDOW_BYTES: u32 = 8 << 20;
/// The time without a packet after which a session ends. The next message opens another.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// The round-trip time that is assumed until one has been measured.
const INITIAL_ROUND_TRIP: Duration = Duration::from_millis(100);

/// The settings for both sides of a handshake.
#[derive(Debug)]
pub(crate) struct Tls {
    client: ClientConfig,
    pub(crate) server: Arc<ServerConfig>,
}

impl Tls {
    pub(crate) fn new(secret: &SecretKey, fingerprint: u32) -> io::Result<Self> {
        let (mut client, mut server) = raw_key_configs(secret).map_err(io::Error::other)?;
        // A ticket has the fingerprint too, but only this copy is covered by the handshake.
        client.alpn_protocols = vec![format!("quorate/2/{fingerprint}").into_bytes()];
        server.alpn_protocols.clone_from(&client.alpn_protocols);

        let mut transport = TransportConfig::default();
        transport
            .max_concurrent_bidi_streams(0_u32.into())
            .max_concurrent_uni_streams(1_u32.into())
            .datagram_receive_buffer_size(None)
            .receive_window(RECEIVE_WINDOW_BYTES.into())
            .stream_receive_window(RECEIVE_WINDOW_BYTES.into())
            .max_idle_timeout(IDLE_MAX.try_into().ok())
            .initial_rtt(INITIAL_ROUND_TRIP);
        let transport = Arc::new(transport);

        let client = QuicClientConfig::try_from(client).map_err(io::Error::other)?;
        let mut client = ClientConfig::new(Arc::new(client));
        client.transport_config(Arc::clone(&transport));
        let server = QuicServerConfig::try_from(server).map_err(io::Error::other)?;
        let mut server = ServerConfig::with_crypto(Arc::new(server));
        server.transport_config(transport).migration(false);
        Ok(Self {
            client,
            server: Arc::new(server),
        })
    }

    /// The settings of one handshake, whose first packet has this connection id and token.
    pub(crate) fn client(&self, id: ConnectionId, token: Vec<u8>) -> ClientConfig {
        let mut client = self.client.clone();
        client
            .initial_dst_cid_provider(Arc::new(move || id))
            .token_store(Arc::new(Token(token.into())));
        client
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

fn raw_key_configs(
    secret: &SecretKey,
) -> Result<(rustls::ClientConfig, rustls::ServerConfig), rustls::Error> {
    #[allow(deprecated, reason = "it is not post-quantum, as the limits say")]
    let mut provider = crypto::ring::default_provider();
    provider.kx_groups = vec![crypto::ring::kx_group::X25519];
    let provider = Arc::new(provider);
    let verifier = Arc::new(ProofOfKey(provider.signature_verification_algorithms));
    let pkcs8 = Zeroizing::new([PKCS8_PREFIX, secret.0.as_bytes()].concat());
    let signer = crypto::ring::sign::any_eddsa_type(&pkcs8.as_slice().into())?;
    let key = Arc::new(CertifiedKey::new(vec![spki(&secret.public())], signer));

    let resolver = AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&key));
    let mut client = rustls::ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_client_cert_resolver(Arc::new(resolver));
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

fn spki(key: &PublicKey) -> CertificateDer<'static> {
    [SPKI_PREFIX, key.0.as_bytes()].concat().into()
}

/// Returns true if the other side of a completed handshake has proved that it owns this key.
pub(crate) fn has_proved(connection: &Connection, key: &PublicKey) -> bool {
    connection
        .crypto_session()
        .peer_identity()
        .and_then(|identity| identity.downcast::<Vec<CertificateDer<'_>>>().ok())
        .is_some_and(|proved| *proved == [spki(key)])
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
