//! Nodes of Raft inside this process, as an application has them.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use quorate_machine::{Map, NodeId, NodeSet, state};
use quorate_protocols::consensus::raft::StateMachine;
use quorate_server::raft::Settings;
use quorate_server::{MemberError, RaftError, RaftNode, Role};
use quorate_udp::{Keys, Options, SecretKey};
use tempfile::TempDir;

state! {
    #[derive(Default)] struct Notes { all: Map<u64, String> }
}

impl StateMachine for Notes {
    type Command = (u64, String);
    type Reply = usize;

    fn apply(&mut self, (key, note): Self::Command) -> usize {
        self.all.insert(key, note);
        self.all.len()
    }
}

type Node = RaftNode<Notes>;

struct Cluster {
    directory: TempDir,
    addresses: Vec<SocketAddr>,
    secrets: Vec<SecretKey>,
    settings: Settings,
    timeout: Duration,
}

impl Cluster {
    fn new() -> Self {
        let sockets = [(); 4].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        Self {
            directory: TempDir::new().unwrap(),
            addresses: sockets.map(|socket| socket.local_addr().unwrap()).into(),
            secrets: (0..4).map(|_| SecretKey::generate().unwrap()).collect(),
            settings: Settings::default(),
            timeout: Duration::from_secs(120),
        }
    }

    /// A founder's options list only the founders.
    fn options(&self, id: usize) -> Options {
        let known = (id + 1).max(3);
        let data = self.directory.path().join(id.to_string());
        let mut options = Options::new(NodeId(id as u64), self.addresses[..known].to_vec(), data);
        options.founders = 3;
        options.call_timeout = self.timeout;
        let public = self.secrets[..known].iter().map(SecretKey::public);
        options.keys = Some(Keys {
            secret: self.secrets[id].clone(),
            public: (0..).map(NodeId).zip(public).collect(),
        });
        options
    }

    fn create(&self, id: usize) -> Node {
        Node::bootstrap("notes", &self.options(id), self.settings.clone()).unwrap();
        self.start(id)
    }

    fn start(&self, id: usize) -> Node {
        Node::start("notes", &self.options(id), self.settings.clone()).unwrap()
    }
}

fn block_on(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.unwrap().block_on(test);
}

fn note(key: u64) -> (u64, String) {
    (key, "x".repeat(100))
}

fn count(notes: &Notes) -> usize {
    notes.all.len()
}

async fn follower(nodes: &[Node]) -> &Node {
    let status = nodes[0].wait_for(|status| status.leader.is_some()).await;
    &nodes[usize::from(status.unwrap().leader == Some(NodeId(0)))]
}

#[test]
fn each_call_of_a_burst_is_executed_once_and_can_be_followed() {
    let mut cluster = Cluster::new();
    cluster.settings.snapshot_entries = 100_000;
    let nodes = [0, 1, 2].map(|id| cluster.create(id));
    block_on(async {
        let node = follower(&nodes).await;
        let mut commands = nodes[2].follow(1);
        let call = |key| {
            let node = node.clone();
            tokio::spawn(async move { node.call(&note(key)).await })
        };
        let mut replies = Vec::new();
        for call in (0..10_000).map(call).collect::<Vec<_>>() {
            replies.push((call.await.unwrap().unwrap(), replies.len() as u64));
        }
        replies.sort_unstable();
        for (place, (reply, key)) in (1..).zip(replies) {
            assert_eq!(reply, place);
            assert_eq!(commands.next().await.unwrap().1, [note(key)]);
        }
        assert_eq!(nodes[2].read(count).await, Ok(10_000));
    });
}

#[test]
fn a_compacted_index_is_an_error_and_the_state_goes_on_from_there() {
    let mut cluster = Cluster::new();
    cluster.settings.snapshot_entries = 10;
    let nodes = [0, 1, 2].map(|id| cluster.create(id));
    block_on(async {
        let node = &nodes[0];
        let mut key = 0;
        let error = loop {
            key += 1;
            node.call(&note(key)).await.unwrap();
            node.read(count).await.unwrap();
            if let Err(error) = node.follow(1).next().await {
                break error;
            }
        };
        assert!(matches!(error, RaftError::Compacted { first } if first > 1));
        let (index, notes) = node.state().await.unwrap();
        assert_eq!(notes.all.len() as u64, key);
        node.call(&note(0)).await.unwrap();
        assert_eq!(node.follow(index + 1).next().await.unwrap().1, [note(0)]);
    });
}

#[test]
fn any_node_changes_the_members_and_all_remember_the_new_one() {
    let cluster = Cluster::new();
    let nodes = [0, 1, 2].map(|id| cluster.create(id));
    let new = NodeId(3);
    block_on(async {
        let node = follower(&nodes).await;
        node.call(&note(1)).await.unwrap();
        let key = cluster.secrets[3].public();
        let taken = node.add_learner(new, cluster.addresses[2], key).await;
        assert_eq!(taken, Err(MemberError::AddressTaken(NodeId(2)).into()));
        for _ in 0..2 {
            node.add_learner(new, cluster.addresses[3], key)
                .await
                .unwrap();
        }
        assert_eq!(node.status().learners, new.into());
        let early = node.transfer_leadership(new).await;
        assert_eq!(early, Err(MemberError::NotAVoter(new).into()));
        let fourth = cluster.create(3);
        node.promote(new).await.unwrap();
        node.transfer_leadership(new).await.unwrap();
        fourth
            .wait_for(|status| status.role == Role::Leader)
            .await
            .unwrap();
        nodes[0].remove(NodeId(0)).await.unwrap();
        nodes[2].remove(NodeId(1)).await.unwrap();
        assert_eq!(nodes[2].status().voters, NodeSet::from(2..4));
    });
    drop(nodes);

    // n2 needs n3 for a majority, and its options do not list it.
    let nodes = [2, 3].map(|id| cluster.start(id));
    block_on(async { assert_eq!(nodes[0].call(&note(2)).await, Ok(2)) });
}

#[test]
fn each_failure_has_its_own_error() {
    let mut cluster = Cluster::new();
    cluster.timeout = Duration::from_millis(300);
    let node = cluster.create(0);
    block_on(async {
        let no_leader = RaftError::NotLeader { leader: None };
        assert_eq!(node.read(count).await, Err(no_leader.clone()));
        assert_eq!(node.remove(NodeId(1)).await, Err(no_leader));
        assert_eq!(node.read_local(count).await, Ok(0));
        let long = node.call(&(0, "x".repeat(5 << 20))).await;
        assert!(matches!(long, Err(RaftError::TooLong { .. })), "{long:?}");
        let panicked = node.read_local(|_| -> u8 { panic!("on purpose") }).await;
        assert!(matches!(panicked, Err(RaftError::ReadFailed(_))));

        node.shutdown().await.unwrap();
        assert_eq!(node.call(&note(1)).await, Err(RaftError::Stopped));
        assert_eq!(node.wait_for(|_| false).await, Err(RaftError::Stopped));
        assert_eq!(node.follow(1).next().await, Err(RaftError::Stopped));
    });
}
