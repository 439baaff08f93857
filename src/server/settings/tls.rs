//! TLS at the clients' port: the table `[tls]` of the settings, and the files that it names.
//!
//! ```toml
//! [tls]
//! ca = "ca.crt"                      # the authorities that sign the members' certificates
//! certificate = "n0.crt"             # this member's certificate, and then any intermediate ones
//! key = "n0.pem"
//! # client_ca = "clients-ca.crt"     # admits only clients with a certificate from these
//! # client_certificate = "me.crt"    # shown by quorate's own commands and by a `Caller`
//! # client_key = "me.pem"
//! ```
//!
//! All files are in PEM format. The traffic between members does not depend on any of this: it is
//! protected by [their keys](super::keys).

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_machine::NodeId;
use rustls::CertificateError::ExpiredContext;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};

use super::keys::read_secret;
use super::{ConfigurationError, Member};

/// The table `[tls]` as a file or the flags give it, before validation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// The certificates of the authorities that sign the members' certificates. Required.
    pub ca: Option<PathBuf>,
    /// This member's certificate, followed by any intermediate ones. It must name the host of the
    /// member's address for clients. Only a member needs it.
    pub certificate: Option<PathBuf>,
    /// The private key of `certificate`, which other users must not be able to read.
    pub key: Option<PathBuf>,
    /// The certificates of the authorities that sign the clients' certificates. With this setting,
    /// a member admits nobody without such a certificate. Passwords are needed as before.
    pub client_ca: Option<PathBuf>,
    /// The certificate that this program shows when it connects to a member.
    pub client_certificate: Option<PathBuf>,
    /// The private key of `client_certificate`, which other users must not be able to read.
    pub client_key: Option<PathBuf>,
}

impl TlsFiles {
    /// Takes each file that is missing here from `others`.
    pub(super) fn or(self, others: Self) -> Self {
        Self {
            ca: self.ca.or(others.ca),
            certificate: self.certificate.or(others.certificate),
            key: self.key.or(others.key),
            client_ca: self.client_ca.or(others.client_ca),
            client_certificate: self.client_certificate.or(others.client_certificate),
            client_key: self.client_key.or(others.client_key),
        }
    }

    /// Makes relative paths relative to `directory`.
    pub(super) fn within(self, directory: &Path) -> Self {
        let join = |file: Option<PathBuf>| file.map(|file| directory.join(file));
        Self {
            ca: join(self.ca),
            certificate: join(self.certificate),
            key: join(self.key),
            client_ca: join(self.client_ca),
            client_certificate: join(self.client_certificate),
            client_key: join(self.client_key),
        }
    }
}

/// An error in the table `[tls]`, or in a file that it names.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The setting with this name is needed.
    #[error(
        "`{0}` is not set in the table [tls]: give its PEM file there, or with --tls-{flag}",
        flag = .0.replace('_', "-")
    )]
    Missing(&'static str),
    /// The file cannot be used, for the given reason.
    #[error("cannot use {path} for TLS: {1}", path = .0.display())]
    File(PathBuf, String),
    /// No certificate can name the host of this address for clients.
    #[error("no certificate can name the host of {0}: give a DNS name or an IP address")]
    Host(String),
}

/// The validated table `[tls]`. Its files are read each time that they are needed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    files: TlsFiles,
    /// Each member's address for clients as the settings spell it, and the host in that address.
    addresses: BTreeMap<NodeId, (String, ServerName<'static>)>,
}

impl Tls {
    pub(super) fn new(files: &TlsFiles, members: &[Member]) -> Result<Self, TlsError> {
        required(files.ca.as_ref(), "ca")?;
        let mut addresses = BTreeMap::new();
        for member in members {
            let Some(address) = &member.clients else {
                continue;
            };
            let host = address.rsplit_once(':').map_or("", |(host, _)| host);
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
            let name = name.map_err(|_| TlsError::Host(address.clone()))?;
            addresses.insert(NodeId(member.id), (address.clone(), name));
        }
        let files = files.clone();
        Ok(Self { files, addresses })
    }

    /// True if clients need a certificate.
    pub(crate) fn verifies_clients(&self) -> bool {
        self.files.client_ca.is_some()
    }

    /// A member's address for clients, with the host that its certificate names.
    pub(crate) fn address(&self, node: NodeId) -> Option<&str> {
        Some(&self.addresses.get(&node)?.0)
    }

    /// The host that a member's certificate must name.
    pub(crate) fn host(&self, node: NodeId) -> Option<&ServerName<'static>> {
        Some(&self.addresses.get(&node)?.1)
    }

    /// Reads the files with which a client connects.
    pub(crate) fn client(&self) -> Result<Arc<ClientConfig>, ConfigurationError> {
        let files = &self.files;
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(authorities(required(files.ca.as_ref(), "ca")?)?);
        if files.client_certificate.is_none() && files.client_key.is_none() {
            return Ok(Arc::new(builder.with_no_client_auth()));
        }
        let own = certified_key(
            required(files.client_certificate.as_ref(), "client_certificate")?,
            required(files.client_key.as_ref(), "client_key")?,
        )?;
        let own = Arc::new(SingleCertAndKey::from(own));
        Ok(Arc::new(builder.with_client_cert_resolver(own)))
    }

    /// Reads the files with which `node` serves.
    pub(crate) fn server(
        &self,
        node: NodeId,
    ) -> Result<(Arc<ServerConfig>, OwnCertificate), ConfigurationError> {
        let files = &self.files;
        let certificate = required(files.certificate.as_ref(), "certificate")?;
        let own = certified_key(certificate, required(files.key.as_ref(), "key")?)?;
        let ca = required(files.ca.as_ref(), "ca")?;
        let verifier = WebPkiServerVerifier::builder_with_provider(authorities(ca)?, provider());
        let shown = OwnCertificate {
            file: certificate.into(),
            chain: own.cert.clone(),
            host: self.host(node).cloned(),
            verifier: verifier.build().map_err(|error| unusable(ca, error))?,
        };
        let clients = match &files.client_ca {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(ca) => WebPkiClientVerifier::builder_with_provider(authorities(ca)?, provider())
                .build()
                .map_err(|error| unusable(ca, error))?,
        };
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_client_cert_verifier(clients)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        // Clients of Redis keep their connections and rarely resume a session. Without resumption,
        // every connection is checked against the current certificates.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok((Arc::new(config), shown))
    }
}

/// The certificate that a member shows, with the means by which clients verify it.
#[derive(Debug)]
pub(crate) struct OwnCertificate {
    file: PathBuf,
    chain: Vec<CertificateDer<'static>>,
    host: Option<ServerName<'static>>,
    verifier: Arc<WebPkiServerVerifier>,
}

impl OwnCertificate {
    /// The reason why a client with the member's settings would reject it now, if there is one.
    pub(crate) fn rejection(&self) -> Option<TlsError> {
        let (own, rest) = self.chain.split_first()?;
        let host = self.host.as_ref()?;
        let now = UnixTime::now();
        let verdict = self.verifier.verify_server_cert(own, rest, host, &[], now);
        let why = verdict.err()?;
        // The text of an expiry has the present time, so it would be logged as news each second.
        let why = if let rustls::Error::InvalidCertificate(ExpiredContext { .. }) = why {
            "it has expired".into()
        } else {
            why.to_string()
        };
        Some(unusable(
            &self.file,
            format!("clients would reject it ({why})"),
        ))
    }
}

/// The cryptography is named each time, because a program that embeds a member may have installed
/// another default for its process, or none.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange, which the threat model states"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn required<'a>(file: Option<&'a PathBuf>, setting: &'static str) -> Result<&'a Path, TlsError> {
    file.map(PathBuf::as_path).ok_or(TlsError::Missing(setting))
}

fn unusable(file: &Path, why: impl Display) -> TlsError {
    TlsError::File(file.into(), why.to_string())
}

/// Reads the certificates in a file. There must be at least one.
fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_file_iter(file).and_then(Iterator::collect);
    match read {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        Err(pem::Error::Io(error)) => Err(unusable(file, error)),
        Ok(_) | Err(_) => Err(unusable(file, "give complete certificates in PEM format")),
    }
}

fn authorities(file: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots
            .add(certificate)
            .map_err(|error| unusable(file, error))?;
    }
    Ok(Arc::new(roots))
}

/// Reads a chain of certificates and a private key, and checks that they belong together.
fn certified_key(certificate: &Path, key: &Path) -> Result<CertifiedKey, ConfigurationError> {
    let chain = certificates(certificate)?;
    let text = read_secret(key).map_err(ConfigurationError::Key)?;
    // The parser's own error is dropped, because it can quote the secret.
    let secret = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        unusable(
            key,
            "give a private key in PEM format, without a passphrase",
        )
    })?;
    let certified = CertifiedKey::from_der(chain, secret, &provider());
    Ok(certified.map_err(|error| {
        if let rustls::Error::InconsistentKeys(_) = error {
            unusable(
                key,
                format!("it is not the key of {}", certificate.display()),
            )
        } else if let rustls::Error::InvalidCertificate(_) = error {
            unusable(certificate, error)
        } else {
            unusable(key, error)
        }
    })?)
}
