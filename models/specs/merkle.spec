# Merkle trees of any size: whoever follows digests from a signed head accepts only what the log
# holds, and only heads that extend the last one. RFC 9162, "Certificate Transparency", §2.1.
#
# An action is taken by one node, n, and touches only the local state of n. A fact stays true
# forever, and any node may learn it at any time or never. A variable in upper case means "for all".
# A client may try any digests, so it does not matter who sends a proof, or what they put into it.

sort node
sort entry
sort digest
sort list                                     # endless, so a log that grows is always the same list
sort index
sort range                                    # of indices
ordered sort head                             # a size and a root; 0 is a client's before it has one

# The hash function. The one assumption about it is that it has no collisions.
immutable function leaf(entry): digest
immutable relation joins(digest, digest, digest)        # the third is the hash of the other two
axiom [leaves_differ] leaf(X) = leaf(Y) -> X = Y
axiom [pairs_differ] joins(A, B, D) & joins(E, F, D) -> A = E & B = F
axiom [one_hash] joins(A, B, D) & joins(A, B, E) -> D = E

# The tree of a list. Its shape depends only on the size, and is left open here.
immutable function entry(list, index): entry
immutable function digest(list, range): digest          # of the subtree over the range
immutable function single(index): range
immutable relation halves(range, range, range)          # the first two make up the third
axiom [leaves] digest(L, single(I)) = leaf(entry(L, I))
axiom [inner_nodes] halves(P, Q, R) -> joins(digest(L, P), digest(L, Q), digest(L, R))

immutable function all(head): range                     # the indices below its size
immutable function root(head): digest
definition has(l: list, h: head) = digest(l, all(h)) = root(h)    # l had this head at that size

immutable constant log: node
immutable constant history: list              # what the log appends, unless it lies
immutable relation lies(node)

local function head(node): head               # on a client's disk

fact signed(head)
fact shown(head, range, digest)               # a list with this head has this digest for the range
fact included(head, index, entry)             # a client accepts this entry for the index
fact extends(head, head)                      # a client finds the first consistent with the second
fact accused(head, head)

# The log signs the heads of its list.
action publish(n: node, h: head) { require n = log & has(history, h);  emit signed(h) }
# A log that lies signs whatever it likes.
action fork(n: node, h: head) { require n = log & lies(n);  emit signed(h) }

# A client starts at the root.
action open(n: node, h: head) { emit shown(h, all(h), root(h)) }

# Two digests that hash to that of a range are those of its halves. The range tells on which side
# each of them is, and the proof has no say in that.
action descend(n: node, h: head, p, q, r: range, a, b, d: digest) {
    require shown(h, r, d) & halves(p, q, r) & joins(a, b, d)
    emit shown(h, p, a);  emit shown(h, q, b)
}

# An inclusion proof descends to a leaf.
action read(n: node, h: head, i: index, x: entry) {
    require shown(h, single(i), leaf(x))
    emit included(h, i, x)
}

# A consistency proof descends to the subtrees that make up an older list, and hashes them together.
action ascend(n: node, h: head, p, q, r: range, a, b, d: digest) {
    require shown(h, p, a) & shown(h, q, b) & halves(p, q, r) & joins(a, b, d)
    emit shown(h, r, d)
}

# The result must be the root of the older head.
action compare(n: node, h, g: head) {
    require shown(h, all(g), root(g))
    emit extends(h, g)
}

# A client takes its first head on trust, and each later one with a consistency proof.
action follow(n: node, h: head) {
    require h != 0 & (head(n) = 0 | extends(h, head(n)))
    head(n) := h
}

# Two signed heads of one size with different roots are evidence that anybody can check.
action accuse(n: node, g, h: head) {
    require signed(g) & signed(h) & all(g) = all(h) & root(g) != root(h)
    emit accused(g, h)
}

# A ghost records the past, and no action reads it.
ghost relation followed(node, head)
before follow { followed(n, h) := true }
#
# An entry that a client accepts is at its index in every list with that head.
safety [entries_are_true] included(H, I, X) & has(L, H) -> entry(L, I) = X
# If a client finds two heads consistent, every list with the newer head also has the older one.
safety [one_history] extends(H, G) & has(L, H) -> has(L, G)
# So a list with a client's present head has every head that the client ever followed.
safety [append_only] followed(N, G) & has(L, head(N)) -> has(L, G)
# No client gets evidence against a log that only appends.
safety [no_false_accusation] accused(G, H) -> lies(log)
