//! The settings of nodes that run inside a benchmark's own process.

use std::error::Error;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;

use quorate_machine::NodeSet;
use quorate_udp::{Keys, Options, SecretKey};

pub(crate) type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// The options of `count` nodes on free ports of loopback, with keys, and with data in `folder`.
pub(crate) fn options(count: usize, folder: &Path) -> Outcome<Vec<Options>> {
    let sockets: Vec<_> = (0..count).map(|_| UdpSocket::bind("127.0.0.1:0")).collect();
    let addresses = sockets.into_iter().map(|socket| socket?.local_addr());
    let addresses: Vec<SocketAddr> = addresses.collect::<Result<_, _>>()?;
    let secrets = (0..count).map(|_| SecretKey::generate());
    let secrets: Vec<SecretKey> = secrets.collect::<Result<_, _>>()?;
    let ids = || NodeSet::first(count).iter().zip(&secrets);
    let options = ids().map(|(id, secret)| {
        let mut options = Options::new(id, addresses.clone(), folder.join(id.to_string()));
        options.keys = Some(Keys {
            secret: secret.clone(),
            public: ids().map(|(id, secret)| (id, secret.public())).collect(),
        });
        options
    });
    Ok(options.collect())
}
