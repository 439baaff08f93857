//! A directed graph of transactions, with a topological order that is kept up to date as edges are
//! inserted.
//!
//! Under snapshot isolation a transaction is two nodes, its start and its commit. An
//! anti-dependency leads from a start to a commit and every other dependency from a commit to a
//! start, so the graph has exactly the cycles that this level forbids, those without two
//! anti-dependencies in a row (Cerone & Gotsman, *Analysing snapshot isolation*, PODC 2016).
//! Auxiliary nodes let many transactions precede many others with a linear number of edges.
//!
//! A *choice* is an order of two writes that no read shows, and that the search has picked.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::history::{Map, NONE, narrow};

/// The reason for an edge. A dependency that passes through auxiliary nodes has its label on one of
/// its edges.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Label {
    Silent,
    Session,
    RealTime,
    /// A write-write dependency that a list shows, by its index in `Observations::overwrites`.
    Overwrite(u32),
    /// The write-read dependency of the read with this index.
    Seen(u32),
    /// An anti-dependency of the read with this index.
    Missed(u32),
    /// A write-write dependency that the read with this index implies at some level.
    Implied(u32),
    /// The write-write dependency of the choice with this number.
    ChosenWrite(u32),
    /// The anti-dependencies of the choice with this number.
    ChosenRead(u32),
}

impl Label {
    /// The number of the choice that added the edge, if a choice did.
    pub(super) fn choice(self) -> Option<u32> {
        let (Self::ChosenWrite(number) | Self::ChosenRead(number)) = self else {
            return None;
        };
        Some(number)
    }

    /// The cost of an edge in an explanation. The weights favour cycles with few anti-dependencies,
    /// which are the graver anomalies, and among those the short cycles.
    pub(super) fn cost(self) -> u64 {
        match self {
            Self::Silent => 0,
            // Consecutive session edges are reported as one step.
            Self::Session => 1,
            Self::Overwrite(_) | Self::Seen(_) | Self::RealTime => 1 << 6,
            Self::Implied(_) | Self::ChosenWrite(_) => 1 << 10,
            Self::Missed(_) => 1 << 24,
            Self::ChosenRead(_) => (1 << 24) + (1 << 10),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Edge {
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) label: Label,
}

/// An edge in the linked list of its source node.
#[derive(Clone, Copy)]
struct Link {
    to: u32,
    next: u32,
    label: Label,
}

/// The numbering of the nodes of transactions. Auxiliary nodes follow them.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) transactions: u32,
    pub(super) has_snapshots: bool,
}

impl Layout {
    pub(super) fn start(self, transaction: u32) -> u32 {
        transaction << u32::from(self.has_snapshots)
    }

    pub(super) fn commit(self, transaction: u32) -> u32 {
        self.start(transaction + 1) - 1
    }

    /// The transaction of a node. None for an auxiliary node.
    pub(super) fn transaction(self, node: u32) -> Option<u32> {
        Some(node >> u32::from(self.has_snapshots)).filter(|&at| at < self.transactions)
    }

    /// The edge that lets one transaction commit before another starts.
    pub(super) fn before(self, first: u32, second: u32, label: Label) -> Edge {
        Edge {
            from: self.commit(first),
            to: self.start(second),
            label,
        }
    }
}

pub(super) struct Graph {
    pub(super) layout: Layout,
    /// The first link of each node.
    heads: Vec<u32>,
    links: Vec<Link>,
    /// The links of removed edges, for reuse.
    free: Vec<u32>,
    /// The nodes in topological order. Before the first sort, this is the order that the sort
    /// should stay close to.
    pub(super) order: Vec<u32>,
    /// The index of each node in `order`.
    positions: Vec<u32>,
    /// The marks of a traversal. All are false between traversals.
    is_marked: Vec<bool>,
    work: usize,
}

impl Graph {
    /// A graph without dependencies. `by_time` has the transactions in their likely order.
    pub(super) fn new(layout: Layout, by_time: &[u32]) -> Self {
        let nodes = |&at: &u32| layout.start(at)..=layout.commit(at);
        let mut graph = Self {
            layout,
            heads: vec![NONE; layout.start(layout.transactions) as usize],
            links: Vec::new(),
            free: Vec::new(),
            order: by_time.iter().flat_map(nodes).collect(),
            positions: Vec::new(),
            is_marked: Vec::new(),
            work: 0,
        };
        if layout.has_snapshots {
            for at in 0..layout.transactions {
                graph.link(layout.start(at), layout.commit(at), Label::Silent);
            }
        }
        graph
    }

    pub(super) fn auxiliary(&mut self) -> u32 {
        self.heads.push(NONE);
        narrow(self.heads.len() - 1)
    }

    pub(super) fn position(&self, node: u32) -> u32 {
        self.positions[node as usize]
    }

    /// Returns the units of work done since the last call of this method.
    pub(super) fn take_work(&mut self) -> usize {
        std::mem::take(&mut self.work)
    }

    pub(super) fn link(&mut self, from: u32, to: u32, label: Label) {
        self.add(Edge { from, to, label });
    }

    /// Adds an edge without repairing the topological order. Call [`Self::sort`] afterwards.
    pub(super) fn add(&mut self, Edge { from, to, label }: Edge) {
        let head = &mut self.heads[from as usize];
        let link = Link {
            to,
            next: *head,
            label,
        };
        if let Some(free) = self.free.pop() {
            *head = free;
            self.links[free as usize] = link;
        } else {
            *head = narrow(self.links.len());
            self.links.push(link);
        }
    }

    pub(super) fn remove(&mut self, edge: Edge) {
        let mut previous = NONE;
        let mut at = self.heads[edge.from as usize];
        while let Some(&link) = self.links.get(at as usize) {
            if link.to == edge.to && link.label == edge.label {
                match previous {
                    NONE => self.heads[edge.from as usize] = link.next,
                    _ => self.links[previous as usize].next = link.next,
                }
                return self.free.push(at);
            }
            previous = at;
            at = link.next;
        }
    }

    pub(super) fn edges_from(&self, from: u32) -> impl Iterator<Item = Edge> {
        let first = self.links.get(self.heads[from as usize] as usize);
        std::iter::successors(first, |link| self.links.get(link.next as usize)).map(move |link| {
            Edge {
                from,
                to: link.to,
                label: link.label,
            }
        })
    }

    /// Finds a topological order that is close to the present order. Returns false if there is a
    /// cycle. In that case, every edge that leads backwards in the new order lies on a cycle.
    pub(super) fn sort(&mut self) -> bool {
        /// A node on the path of the depth-first search, and its next link to follow.
        struct Visit {
            node: u32,
            link: u32,
        }
        let count = self.heads.len();
        let preferred = std::mem::replace(&mut self.order, vec![0; count]);
        self.positions = vec![NONE; count];
        let mut is_visited = vec![false; count];
        let mut unplaced = count;
        let mut is_acyclic = true;
        let mut path = Vec::new();
        // The order is filled from its end: a node gets its position after all its successors.
        for root in preferred.into_iter().rev().chain(0..narrow(count)) {
            if !std::mem::replace(&mut is_visited[root as usize], true) {
                path.push(Visit {
                    node: root,
                    link: self.heads[root as usize],
                });
            }
            while let Some(visit) = path.last_mut() {
                let Some(&Link { to, next, .. }) = self.links.get(visit.link as usize) else {
                    unplaced -= 1;
                    self.order[unplaced] = visit.node;
                    self.positions[visit.node as usize] = narrow(unplaced);
                    path.pop();
                    continue;
                };
                visit.link = next;
                if std::mem::replace(&mut is_visited[to as usize], true) {
                    // A visited node without a position is still on the path, so an edge to it
                    // closes a cycle.
                    is_acyclic &= self.position(to) != NONE;
                } else {
                    path.push(Visit {
                        node: to,
                        link: self.heads[to as usize],
                    });
                }
            }
        }
        is_visited.fill(false);
        self.is_marked = is_visited;
        self.work += count + self.links.len();
        is_acyclic
    }

    /// Replaces the topological order by one that estimates, from the edges alone, when each
    /// transaction ran: a transaction is placed about midway between its last predecessor and its
    /// first successor. Returns the new position of each node.
    pub(super) fn balance(&mut self) -> &[u32] {
        /// The estimated time between consecutive transactions on a longest path. It is large, so
        /// that repeated integer midpoints stay distinct.
        const STEP: i64 = 1 << 20;
        const SWEEPS: usize = 4;
        let count = self.heads.len();
        let layout = self.layout;
        let is_auxiliary = |node| layout.transaction(node).is_none();
        let step = |node| if is_auxiliary(node) { 0 } else { STEP };
        let mut depths = vec![0; count];
        for &node in &self.order {
            let depth = depths[node as usize] + step(node);
            depths[node as usize] = depth;
            for edge in self.edges_from(node) {
                depths[edge.to as usize] = depth.max(depths[edge.to as usize]);
            }
        }
        let mut heights = vec![0; count];
        for &node in self.order.iter().rev() {
            let above = self.edges_from(node).map(|edge| heights[edge.to as usize]);
            heights[node as usize] = above.max().unwrap_or(0) + step(node);
        }
        let span = depths.iter().copied().max().unwrap_or(0);
        let mut times: Vec<i64> = depths
            .iter()
            .zip(&heights)
            .map(|(depth, height)| depth - height)
            .collect();
        // The sweeps never give a node an earlier time than its predecessors. So the stable sort by
        // time that follows them keeps the order topological.
        let mut latest = heights;
        let mut earliest = depths;
        for _ in 0..SWEEPS {
            for &node in self.order.iter().rev() {
                let bounds = self.edges_from(node).map(|Edge { to, .. }| {
                    let bounds = if is_auxiliary(to) { &latest } else { &times };
                    bounds[to as usize]
                });
                latest[node as usize] = bounds.min().unwrap_or(span);
            }
            earliest.fill(-span);
            for &node in &self.order {
                let mut time = earliest[node as usize];
                if !is_auxiliary(node) {
                    time = time.midpoint(latest[node as usize]);
                }
                times[node as usize] = time;
                for edge in self.edges_from(node) {
                    earliest[edge.to as usize] = time.max(earliest[edge.to as usize]);
                }
            }
        }
        self.order.sort_by_key(|&node| times[node as usize]);
        for (&node, position) in self.order.iter().zip(0..) {
            self.positions[node as usize] = position;
        }
        self.work += SWEEPS * (count + self.links.len());
        &self.positions
    }

    /// The transactions, in the order of their commits.
    pub(super) fn commits(&self) -> impl Iterator<Item = u32> {
        self.order.iter().filter_map(|&node| {
            self.layout
                .transaction(node)
                .filter(|&at| self.layout.commit(at) == node)
        })
    }

    /// Marks and returns the nodes that are reachable from `edge.to`, and that are not after
    /// `edge.from` in the order. Stops early on reaching `edge.from`, which means that the edge
    /// would close a cycle.
    fn mark_successors(&mut self, edge: Edge) -> Vec<u32> {
        let mut marked = vec![edge.to];
        self.is_marked[edge.to as usize] = true;
        let mut done = 0;
        while done < marked.len() && !self.is_marked[edge.from as usize] {
            let mut at = self.heads[marked[done] as usize];
            while let Some(&Link { to, next, .. }) = self.links.get(at as usize) {
                if self.position(to) <= self.position(edge.from)
                    && !std::mem::replace(&mut self.is_marked[to as usize], true)
                {
                    marked.push(to);
                }
                self.work += 1;
                at = next;
            }
            done += 1;
        }
        marked
    }

    fn unmark(&mut self, marked: &[u32]) {
        marked
            .iter()
            .for_each(|&node| self.is_marked[node as usize] = false);
    }

    pub(super) fn closes_cycle(&mut self, edge: Edge) -> bool {
        if self.position(edge.from) < self.position(edge.to) {
            return false;
        }
        let marked = self.mark_successors(edge);
        let closes = self.is_marked[edge.from as usize];
        self.unmark(&marked);
        closes
    }

    /// Adds an edge and repairs the order, or returns false if the edge would close a cycle
    /// (Marchetti-Spaccamela, Nanni & Rohnert, *Maintaining a topological order under edge
    /// insertions*, IPL 59(1), 1996).
    pub(super) fn insert(&mut self, edge: Edge) -> bool {
        let low = self.position(edge.to) as usize;
        let high = self.position(edge.from) as usize;
        if low <= high {
            let mut marked = self.mark_successors(edge);
            if self.is_marked[edge.from as usize] {
                self.unmark(&marked);
                return false;
            }
            // Moving the marked nodes to just after `edge.from` makes the new edge lead forwards.
            // Their successors in this range are marked too, so no other edge turns backwards.
            marked.sort_unstable_by_key(|&node| self.position(node));
            let mut kept = low;
            for at in low..=high {
                let node = self.order[at];
                self.order[kept] = node;
                kept += usize::from(!self.is_marked[node as usize]);
            }
            self.order[kept..=high].copy_from_slice(&marked);
            for (&node, position) in self.order[low..=high].iter().zip(narrow(low)..) {
                self.positions[node as usize] = position;
            }
            self.unmark(&marked);
            // Shifting a node costs far less than following an edge, which is one unit of work.
            self.work += (high - low) / 8;
        }
        self.add(edge);
        true
    }

    /// The cheapest cycle that `edge` would close, beginning with `edge`.
    pub(super) fn cycle_with(&mut self, edge: Edge, cost: impl Fn(Label) -> u64) -> Vec<Edge> {
        let mut cycle = self.path(edge.to, edge.from, cost);
        cycle.insert(0, edge);
        cycle
    }

    /// The cheapest path from `from` to `to`, by Dijkstra's algorithm. A path must exist.
    pub(super) fn path(&mut self, from: u32, to: u32, cost: impl Fn(Label) -> u64) -> Vec<Edge> {
        struct Arrival {
            distance: u64,
            by: Edge,
        }
        let mut arrivals: Map<u32, Arrival> = Map::default();
        let mut queue = BinaryHeap::from([Reverse((0_u64, from))]);
        let mut work = 0;
        while let Some(Reverse((distance, node))) = queue.pop().filter(|entry| entry.0.1 != to) {
            if arrivals
                .get(&node)
                .is_some_and(|best| best.distance < distance)
            {
                continue;
            }
            for by in self.edges_from(node) {
                work += 2;
                // A node that comes after `to` in the topological order cannot lead to it.
                if self.position(by.to) > self.position(to) {
                    continue;
                }
                let distance = distance.saturating_add(cost(by.label));
                if arrivals
                    .get(&by.to)
                    .is_none_or(|best| distance < best.distance)
                {
                    arrivals.insert(by.to, Arrival { distance, by });
                    queue.push(Reverse((distance, by.to)));
                }
            }
        }
        self.work += work;
        let mut path = Vec::new();
        let mut node = to;
        while node != from {
            let edge = arrivals[&node].by;
            path.push(edge);
            node = edge.from;
        }
        path.reverse();
        path
    }
}
