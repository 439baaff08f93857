//! Names for kinds of steps. The checker requires each kind to change some state, unless the model
//! exempts it with `ClusterModel::never`.

use quorate_checker::model::{TransitionKind, kind};
use quorate_protocols::consensus::raft;
use quorate_protocols::consensus::raft::server::Timer;

pub(super) const ELECTIONS: TransitionKind = kind!(fire Timer::Raft, raft::Timer::Election);
pub(super) const HEARTBEATS: TransitionKind = kind!(fire Timer::Raft, raft::Timer::Heartbeat);
pub(super) const RETRIES: TransitionKind = kind!(fire Timer::Resend);
pub(super) const COMMANDS: TransitionKind = kind!(call raft::Call::Command);
pub(super) const PRE_VOTES: TransitionKind = kind!(deliver raft::Message::PreVote);
pub(super) const VOTES: TransitionKind = kind!(deliver raft::Message::Vote);
pub(super) const VOTE_REQUESTS: TransitionKind = kind!(deliver raft::Message::RequestVote);
pub(super) const STALE: TransitionKind = kind!(deliver raft::Message::Stale);
pub(super) const CHANGES: TransitionKind = kind!(call raft::Call::Members);
