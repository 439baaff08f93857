//! Four nodes of the bank in one tokio program. `branches DIRECTORY` keeps their data there.

mod accounts;

use std::error::Error;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;

use accounts::{Bank, Command};
use quorate::machine::NodeId;
use quorate::server::{RaftError, RaftNode, Role, raft::Settings};
use quorate::udp::{Keys, Options, SecretKey};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The directory, the addresses and the keys, which a real program reads from its configuration.
struct Cluster {
    directory: PathBuf,
    addresses: Vec<SocketAddr>,
    secrets: Vec<SecretKey>,
}

impl Cluster {
    /// Starts a new node, which knows the first `known` nodes.
    fn start(&self, id: u64, known: usize) -> Result<RaftNode<Bank>> {
        let data = self.directory.join(format!("n{id}"));
        let mut options = Options::new(NodeId(id), self.addresses[..known].to_vec(), data);
        options.founders = 3;
        let public = self.secrets[..known].iter().map(SecretKey::public);
        options.keys = Some(Keys {
            secret: self.secrets[id as usize].clone(),
            public: (0..).map(NodeId).zip(public).collect(),
        });
        options.call_timeout = std::time::Duration::from_secs(60); // The default is 5 s.
        RaftNode::<Bank>::bootstrap("bank", &options, Settings::default())?; // Only the first time.
        Ok(RaftNode::start("bank", &options, Settings::default())?)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let directory = std::env::args_os().nth(1).ok_or("name a new directory")?;
    let sockets = (0..4).map(|_| UdpSocket::bind("127.0.0.1:0"));
    let sockets = sockets.collect::<std::io::Result<Vec<_>>>()?;
    let addresses = sockets.into_iter().map(|socket| socket.local_addr());
    let secrets = (0..4).map(|_| SecretKey::generate());
    let cluster = Cluster {
        directory: directory.into(),
        addresses: addresses.collect::<std::io::Result<_>>()?,
        secrets: secrets.collect::<std::io::Result<_>>()?,
    };
    let node = cluster.start(0, 3)?;
    let others = [cluster.start(1, 3)?, cluster.start(2, 3)?];

    let status = node.wait_for(|status| status.leader.is_some()).await?;
    println!("there are {} voters and a leader", status.voters.len());

    match node.call(&Command::Deposit(1, 5)).await {
        Ok(reply) => println!("the deposit returns {reply:?}"),
        Err(RaftError::Busy | RaftError::NotLeader { .. }) => println!("no effect: try again"),
        Err(RaftError::Unknown) => println!("it may have taken effect"),
        Err(error) => return Err(error.into()),
    }

    let total = |bank: &Bank| bank.accounts.values().sum::<u64>();
    println!("a linearizable read sees {}", node.read(total).await?);
    println!("a local read sees {}", node.read_local(total).await?);

    let (index, bank) = node.state().await?;
    let mut commands = node.follow(index + 1);
    others[0].call(&Command::Deposit(2, 7)).await??;
    let (_, next) = commands.next().await?;
    println!("after a total of {} comes {next:?}", total(&bank));

    let (position, _) = node.read_with_position(total).await?;
    let mut watch = node.follow_replies(position);
    let (from, to, sum) = (1, 2, 100);
    let _ = others[1].call(&Command::Transfer { from, to, sum }).await?;
    let (_, command, reply) = watch.next().await?;
    println!("{command:?} has got {reply:?}");

    let term = node.status().term;
    let new = NodeId(3);
    node.add_learner(new, cluster.addresses[3], cluster.secrets[3].public())
        .await?;
    let fourth = cluster.start(3, 4)?;
    node.promote(new).await?;
    node.transfer_leadership(new).await?;
    fourth
        .wait_for(|status| status.role == Role::Leader)
        .await?;
    let late = fourth.call_in_term(term, &Command::Deposit(1, 1)).await;
    assert!(matches!(late, Err(RaftError::OtherTerm { .. })));
    println!("the followers have {:?}", fourth.status().followers);

    fourth.remove(node.id()).await?;
    node.shutdown().await?;
    println!("the voters are {}", fourth.status().voters);
    Ok(())
}
