//! The contents of the files of passwords and certificates, for each end of a client's connection.

use std::path::Path;
use std::sync::Arc;

use quorate_machine::NodeId;
use rustls::{ClientConfig, ServerConfig};

use super::keys::Password;
use super::tls::{OwnCertificate, Tls, TlsError};
use super::{Cluster, ConfigurationError};

/// The number of passwords in a file: the old one and the new one, while a password is changed. A
/// further line is more likely a remark than a password, and must not admit anyone.
const PASSWORDS_MAX: usize = 2;

/// The password and the certificates with which a client connects to the members.
#[derive(Clone, Debug)]
pub struct Credentials {
    pub(crate) password: Option<Password>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

impl Credentials {
    /// Reads the files of a client. For those of an operator, pass [`Cluster::for_operators`].
    ///
    /// # Errors
    ///
    /// If a file cannot be read, or is not valid.
    pub fn read(cluster: &Cluster) -> Result<Self, ConfigurationError> {
        Ok(Self {
            password: cluster.password()?,
            tls: cluster.tls.as_ref().map(Tls::client).transpose()?,
        })
    }
}

/// The passwords and the certificates by which a member admits connections.
#[derive(Debug)]
pub(crate) struct Admission {
    /// The passwords of clients. If there are none, clients need none.
    pub(crate) passwords: Vec<Password>,
    /// The passwords of operators. If there are none, nobody is an operator.
    pub(crate) operator_passwords: Vec<Password>,
    pub(crate) tls: Option<Arc<ServerConfig>>,
    verifies_clients: bool,
    certificate: Option<OwnCertificate>,
}

impl Admission {
    /// Reads the files of `node`.
    pub(crate) fn read(cluster: &Cluster, node: NodeId) -> Result<Self, ConfigurationError> {
        let tls = cluster.tls.as_ref();
        let (config, certificate) = tls.map(|it| it.server(node)).transpose()?.unzip();
        Ok(Self {
            passwords: passwords(cluster.password.as_deref())?,
            operator_passwords: passwords(cluster.operator_password.as_deref())?,
            tls: config,
            verifies_clients: tls.is_some_and(Tls::verifies_clients),
            certificate,
        })
    }

    /// The reason why clients would reject the member's certificate now, such as its expiry. A
    /// member starts in spite of that, because the other members need it for their quorum.
    pub(crate) fn rejection(&self) -> Option<TlsError> {
        self.certificate.as_ref()?.rejection()
    }

    /// Like [`Admission::read`], but also fails if clients would reject the certificate.
    pub(crate) fn checked(cluster: &Cluster, node: NodeId) -> Result<Self, ConfigurationError> {
        let admission = Self::read(cluster, node)?;
        match admission.rejection() {
            Some(error) => Err(error.into()),
            None => Ok(admission),
        }
    }

    /// True if both demand the same kinds of proof from a client.
    pub(crate) fn demands_the_same(&self, other: &Self) -> bool {
        self.passwords.is_empty() == other.passwords.is_empty()
            && self.tls.is_some() == other.tls.is_some()
            && self.verifies_clients == other.verifies_clients
    }
}

fn passwords(file: Option<&Path>) -> Result<Vec<Password>, ConfigurationError> {
    let Some(file) = file else {
        return Ok(Vec::new());
    };
    let passwords = Password::read_all(file).map_err(ConfigurationError::Key)?;
    if passwords.len() > PASSWORDS_MAX {
        return Err(ConfigurationError::TooManyPasswords(file.into()));
    }
    Ok(passwords)
}
