//! The clients of a model: their scripts, and the nodes that they may call.

use std::fmt;

use quorate_machine::{CallId, Machine, NodeSet};

use crate::models::{ClusterModel, DynModel};
use crate::properties::scope::observed;
use crate::states::ghost::Ghost;
use crate::states::state::{Client, NEW_CALL};
use crate::values::value::DynValue;

/// # Clients
impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Adds a client that makes these calls in order, each after the previous call has returned or
    /// was lost in a crash. The adversary chooses the node to which each call goes.
    #[must_use]
    pub fn client(self, calls: impl IntoIterator<Item: Into<M::Call>>) -> Self {
        self.script(None, calls.into_iter().map(Into::into).collect())
    }

    /// As [`ClusterModel::client`], but the client calls only the nodes in `contacts`, regardless
    /// of [`ClusterModel::contacts`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Call { Put(u8), Get } }
    /// # fn example<P: Protocol<Call = Call>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // One client writes at n0, while another reads at n1 or n2.
    /// model
    ///     .client_at(NodeId(0), [Call::Put(1)])
    ///     .client_at(1..3, [Call::Get, Call::Get])
    /// # }
    /// ```
    #[must_use]
    pub fn client_at(
        self,
        contacts: impl Into<NodeSet>,
        calls: impl IntoIterator<Item: Into<M::Call>>,
    ) -> Self {
        self.script(
            Some(contacts.into()),
            calls.into_iter().map(Into::into).collect(),
        )
    }

    fn script(mut self, contacts: Option<NodeSet>, mut calls: Vec<M::Call>) -> Self {
        let before = self.scripts.iter().flatten().count() as CallId;
        for (id, call) in (before + 1..).zip(&mut calls) {
            if G::HAS_REPLY.is_some() {
                let mut again = call.clone();
                G::assign_id(&mut again, NEW_CALL + id);
                self = self.with(|model| model.liveness.reruns.push(DynValue::new(again)));
            }
            G::assign_id(call, id);
            // A model has at most 64 properties, so only the first 32 calls get the property that
            // they are sometimes answered.
            if let Some(has_reply) = G::HAS_REPLY.filter(|_| id <= 32) {
                let name: &str = gets_reply(call).leak();
                self = self.sometimes(observed(name), move |model| has_reply(model.ghost, id));
            }
        }
        self.with(|model| {
            model.add_client(contacts, calls.into_iter().map(DynValue::new).collect());
        })
    }

    /// For each client, the nodes that it may call and its scripted calls.
    pub fn clients(&self) -> impl Iterator<Item = (NodeSet, Vec<&M::Call>)> {
        let scripts = self.scripts.iter().enumerate();
        scripts.map(|(client, calls)| {
            (
                self.contacts_of(client),
                calls.iter().map(DynValue::typed).collect(),
            )
        })
    }

    /// Sets the nodes that clients may call, also for the clients that were added before. Default:
    /// all nodes. To give each client its own nodes, use [`ClusterModel::client_at`].
    #[must_use]
    pub fn contacts(self, contacts: NodeSet) -> Self {
        self.with(|model| model.contacts = contacts)
    }
}

/// The name of the `sometimes` property that a scripted call is answered.
pub(crate) fn gets_reply(call: &dyn fmt::Debug) -> String {
    format!("{call:?} gets a reply")
}

impl DynModel {
    pub(crate) fn add_client(&mut self, contacts: Option<NodeSet>, calls: Vec<DynValue>) {
        self.scripts.push(calls);
        self.own_contacts.push(contacts);
    }

    /// The nodes that a client may call. Byzantine nodes are excluded.
    pub(crate) fn contacts_of(&self, client: usize) -> NodeSet {
        let own = self.own_contacts.get(client).copied().flatten();
        own.unwrap_or(self.contacts)
            .difference(self.faults.byzantine)
    }

    /// The current call of the client with index `client`, whose progress is `at`. Returns `None`
    /// if its script has ended.
    pub fn call(&self, client: usize, at: Client) -> Option<&DynValue> {
        self.scripts.get(client)?.get(at.next as usize)
    }
}
