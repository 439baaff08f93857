//! TLS on quorate's port for clients: the certificates, the settings, and the client's side.

use std::fs::File;
use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::namespace::run;
use crate::network::MEMBERS;

const SETTINGS: &str = r#"
[tls]
certificate = "tls.crt"
key = "tls.key"
ca = "ca.crt"
"#;

/// A client's trust in the certificate of one cluster on loopback.
#[derive(Clone)]
pub(crate) struct Tls(Arc<ClientConfig>);

impl Tls {
    /// Creates a certificate in the directory that `quorate init` wrote, and adds it to the
    /// settings of all members.
    pub(crate) fn set_up(directory: &Path) -> io::Result<Self> {
        let certify = |arguments: &str| {
            run(Command::new("openssl")
                .current_dir(directory)
                .args("req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256".split(' '))
                .args(arguments.split(' ')))
        };
        certify("-subj /CN=authority -keyout ca.key -out ca.crt")?;
        certify(
            "-subj /CN=member -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key \
             -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1",
        )?;
        for id in 0..MEMBERS {
            let path = directory.join(format!("n{id}.toml"));
            let mut file = File::options().append(true).open(path)?;
            file.write_all(SETTINGS.as_bytes())?;
        }
        let authority =
            CertificateDer::from_pem_file(directory.join("ca.crt")).map_err(io::Error::other)?;
        let mut roots = RootCertStore::empty();
        roots.add(authority).map_err(io::Error::other)?;
        #[expect(
            deprecated,
            reason = "ring lacks post-quantum key exchange, as in the members"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self(Arc::new(config)))
    }

    /// Makes the handshake, which fails unless the member shows the certificate.
    pub(crate) fn secure(
        &self,
        mut socket: TcpStream,
    ) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
        let mut session = ClientConnection::new(Arc::clone(&self.0), Ipv4Addr::LOCALHOST.into())
            .map_err(io::Error::other)?;
        session.complete_io(&mut socket)?;
        Ok(StreamOwned::new(session, socket))
    }
}
