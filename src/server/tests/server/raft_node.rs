//! Nodes of Raft inside this process, as an application has them.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use quorate_machine::{Map, NodeId, NodeSet, state};
use quorate_protocols::consensus::raft::StateMachine;
use quorate_server::raft::Settings;
use quorate_server::{MemberError, Position, RaftError, RaftNode, Role};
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
        let (mut followed, mut entries) = (Vec::new(), 0);
        while followed.len() < replies.len() {
            followed.extend(commands.next().await.unwrap().1);
            entries += 1;
        }
        assert!(entries < 10_000, "no calls have shared an entry");
        for (place, (reply, key)) in (1..).zip(replies) {
            assert_eq!(reply, place);
            assert_eq!(followed[place - 1], note(key));
        }
        assert_eq!(nodes[2].read(count).await, Ok(10_000));
    });
}

#[test]
fn a_watch_resumes_after_the_position_of_any_call_or_read() {
    let cluster = Cluster::new();
    let nodes = [0, 1, 2].map(|id| cluster.create(id));
    block_on(async {
        let node = follower(&nodes).await;
        let call = |key| {
            let node = node.clone();
            tokio::spawn(async move {
                let (position, reply) = node.call_with_position(&note(key)).await.unwrap();
                (position, note(key), reply)
            })
        };
        let mut calls = Vec::new();
        for call in (0..300).map(call).collect::<Vec<_>>() {
            calls.push(call.await.unwrap());
        }
        calls.sort();
        let (read_at, seen) = nodes[2].read_with_position(count).await.unwrap();
        assert!(seen == 300 && read_at > calls[299].0);
        calls.push(call(300).await.unwrap());

        let starts = [
            (Position::default(), 0),
            (calls[149].0, 150),
            (read_at, 300),
        ];
        for (node, (position, first)) in nodes.iter().zip(starts) {
            let mut replies = node.follow_replies(position);
            for call in &calls[first..] {
                assert_eq!(replies.next().await.as_ref(), Ok(call));
            }
        }
    });
}

#[test]
fn a_call_for_an_earlier_term_has_no_effect() {
    let cluster = Cluster::new();
    let nodes = [0, 1, 2].map(|id| cluster.create(id));
    block_on(async {
        let node = follower(&nodes).await;
        // A slow machine may hold an election at any time.
        let (term, position) = loop {
            let term = node.status().term;
            match node.call_in_term(term, &note(1)).await {
                Ok((position, 1)) => break (term, position),
                other => assert!(matches!(other, Err(RaftError::OtherTerm { .. }))),
            }
        };
        node.transfer_leadership(node.id()).await.unwrap();
        let late = node.call_in_term(term, &note(2)).await;
        assert!(matches!(late, Err(RaftError::OtherTerm { term: new }) if new > term));
        let (last, reply) = node.call_with_position(&note(3)).await.unwrap();
        assert_eq!(
            node.follow_replies(position).next().await,
            Ok((last, note(3), 2))
        );
        assert_eq!(reply, 2);

        let has_all = |(_, stored)| stored >= last.index;
        let status = node
            .wait_for(|status| status.followers.iter().all(has_all))
            .await;
        let status = status.unwrap();
        let expected = if status.role == Role::Leader { 2 } else { 0 };
        assert_eq!(status.followers.iter().count(), expected);
        assert_eq!(status.followers.get(node.id()), None);
    });
}

state! { #[derive(Default)] struct Echo(u64); }

impl StateMachine for Echo {
    /// The length of the reply. A command of 0 only reads.
    type Command = usize;
    type Reply = (u64, String);

    fn apply(&mut self, length: usize) -> Self::Reply {
        self.0 += u64::from(length > 0);
        (self.0, "x".repeat(length))
    }

    fn read(&self, length: &usize) -> Option<Self::Reply> {
        (*length == 0).then(|| (self.0, String::new()))
    }
}

#[test]
fn calls_with_long_replies_run_once_and_only_the_latest_replies_are_kept() {
    let cluster = Cluster::new();
    let start = |id| {
        let options = cluster.options(id);
        RaftNode::<Echo>::bootstrap("echo", &options, Settings::default()).unwrap();
        RaftNode::<Echo>::start("echo", &options, Settings::default()).unwrap()
    };
    let [node, _second] = [0, 1].map(start);
    block_on(async {
        let call = |length: usize| {
            let node = node.clone();
            tokio::spawn(async move { (length, node.call(&length).await.unwrap()) })
        };
        let lengths = (0..300).map(|number| [1, 20_000, 200_000][number % 3]);
        let mut counts = Vec::new();
        for call in lengths.map(call).collect::<Vec<_>>() {
            let (length, (count, text)) = call.await.unwrap();
            assert_eq!(text.len(), length);
            counts.push(count);
        }
        counts.sort_unstable();
        assert!(counts.into_iter().eq(1..=300));
        assert_eq!(node.call(&0).await, Ok((300, String::new())));

        let Err(RaftError::Compacted { first }) =
            node.follow_replies(Position::default()).next().await
        else {
            panic!("all replies are kept");
        };
        let mut latest = node.follow_replies(Position::end_of(first - 1));
        while latest.next().await.unwrap().2.0 < 300 {}
    });
}

#[test]
fn a_call_times_out_while_the_thread_of_its_node_is_stuck() {
    let mut cluster = Cluster::new();
    cluster.timeout = Duration::from_millis(300);
    let node = cluster.create(0);
    let (entered, is_stuck) = std::sync::mpsc::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let stuck = node
        .handle()
        .inspect(move |_, _| (entered.send(()), released.recv()));
    is_stuck.recv().unwrap();
    block_on(async {
        assert_eq!(node.call(&note(1)).await, Err(RaftError::Busy));
        assert_eq!(node.read(count).await, Err(RaftError::Busy));
    });
    drop((release, stuck));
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
        assert_eq!(nodes[0].call(&note(9)).await, Err(RaftError::Removed));
        assert_eq!(nodes[0].read(count).await, Err(RaftError::Removed));
        assert_eq!(nodes[0].follow(1000).next().await, Err(RaftError::Removed));
        nodes[2].remove(NodeId(1)).await.unwrap();
        assert_eq!(nodes[2].status().voters, NodeSet::from(2..4));
    });
    drop(nodes);

    // n2 needs n3 for a majority, and its options do not list it.
    let nodes = [2, 3].map(|id| cluster.start(id));
    block_on(async { assert_eq!(nodes[0].call(&note(2)).await, Ok(2)) });
}

#[test]
fn a_removed_leader_knows_it() {
    let cluster = Cluster::new();
    let nodes = [0, 1, 2].map(|id| cluster.create(id));
    block_on(async {
        nodes[1].call(&note(1)).await.unwrap();
        nodes[1].transfer_leadership(NodeId(0)).await.unwrap();
        let before = nodes[1].status();
        nodes[1].remove(NodeId(0)).await.unwrap();
        // On a slow machine, another node may have taken over before the removal.
        let has_led = before.leader == Some(NodeId(0)) && nodes[1].status().term == before.term;
        let status = nodes[0].wait_for(|status| status.is_removed || status.leader.is_none());
        if status.await.unwrap().is_removed || has_led {
            assert_eq!(nodes[0].call(&note(2)).await, Err(RaftError::Removed));
            assert_eq!(nodes[0].follow(1000).next().await, Err(RaftError::Removed));
        }
        assert_eq!(nodes[2].call(&note(3)).await, Ok(2));
    });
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
