#!/usr/bin/env bash
# Canonical's C library raft, as Debian's libraft-dev 0.15.0-1, seen on 2027-01-04.
# Expected, from section 5.4.2 and Figure 8 of the Raft paper: an entry of an earlier term is not
# committed merely because a majority stores it.
# Guess before the first random runs: the library follows that rule.
# Seen: a leader commits and applies such an entry, and a later leader replaces it. At index 2, node
# A applies "a" while B and C apply "b". If A also commits an entry of its own term, all agree.
# The nodes run on the library's own test fixture, and the only faults are lost messages.
# The maintainers know this: see issue 220 of canonical/raft and its later fix, pull request 336.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq libraft-dev=0.15.0-1 2>log || { cat log >&2; exit 1; }
dpkg-deb -x libraft-dev_*.deb .
cat >main.c <<'C'
#include <assert.h>
#include <raft/fixture.h>
#include <stdio.h>
#include <stdlib.h>

enum { A, B, C, NODES, PATIENCE = 30000 };
static struct raft_fixture cluster;
static struct raft_fsm machines[NODES];
static char applied[NODES][8];

static struct raft *node(int i) { return raft_fixture_get(&cluster, i); }

/* A command is one letter, and a node's state is the string of the letters that it has applied. */
static int record(struct raft_fsm *machine, const struct raft_buffer *command, void **result) {
    char *end = machine->data;
    while (*end) end++;
    *end = *(char *)command->base;
    *result = NULL;
    return 0;
}

static void answer(struct raft_apply *request, int status, void *result) {
    if (status == 0) printf("  the client of %s is told of success\n", (char *)request->data);
    free(request);
}

static void propose(int i, char *letter) {
    struct raft_apply *request = calloc(1, sizeof *request);
    struct raft_buffer command = {raft_calloc(1, 8), 8};
    request->data = letter;
    *(char *)command.base = *letter;
    assert(raft_apply(node(i), request, &command, 1, answer) == 0);
}

/* From now on, the network loses all messages except those between these two nodes. */
static void link_only(int one, int other) {
    for (int from = A; from < NODES; from++)
        for (int to = A; to < NODES; to++) {
            if (from == to) continue;
            if ((from == one && to == other) || (from == other && to == one))
                raft_fixture_desaturate(&cluster, from, to);
            else
                raft_fixture_saturate(&cluster, from, to);
        }
}

static bool becomes(int i, int state) {
    return raft_fixture_step_until_state_is(&cluster, i, state, PATIENCE);
}

static bool applies(int i, raft_index index) {
    return raft_fixture_step_until_applied(&cluster, i, index, PATIENCE);
}

static void show(int i) {
    printf("  %c: term %llu, last index %llu, commit index %llu, applied \"%s\"\n", 'A' + i,
           node(i)->current_term, raft_last_index(node(i)), node(i)->commit_index, applied[i]);
}

/* Starts three voters, led by A. Index 1 holds their configuration. */
static void start(void) {
    struct raft_configuration voters;
    assert(raft_fixture_initialize(&cluster) == 0);
    for (int i = A; i < NODES; i++) {
        machines[i] = (struct raft_fsm){.version = 1, .data = applied[i], .apply = record};
        assert(raft_fixture_grow(&cluster, &machines[i]) == 0);
    }
    assert(raft_fixture_configuration(&cluster, NODES, &voters) == 0);
    assert(raft_fixture_bootstrap(&cluster, &voters) == 0);
    raft_configuration_close(&voters);
    assert(raft_fixture_start(&cluster) == 0);
    assert(becomes(A, RAFT_LEADER));
    raft_fixture_step_until_elapsed(&cluster, 200);
}

int main(int count, char **arguments) {
    bool control = count > 1;
    puts(control ? "with an entry of the leader's own term:" : "with the old entry alone:");
    start();

    /* A and then B each store a command at index 2, which reaches nobody else. */
    link_only(B, C);
    propose(A, "a");
    assert(becomes(B, RAFT_LEADER));
    link_only(A, C);
    propose(B, "b");

    /* A is elected again, and copies its old command to C. */
    assert(becomes(A, RAFT_FOLLOWER) && becomes(A, RAFT_LEADER));
    if (control) propose(A, "c");
    assert(applies(A, control ? 3 : 2));
    show(A);
    show(C);

    /* A is cut off before C learns of the commit. B and C elect a leader, which gets a command. */
    link_only(B, C);
    assert(becomes(A, RAFT_FOLLOWER));
    assert(raft_fixture_step_until_has_leader(&cluster, PATIENCE));
    int leader = raft_fixture_leader_index(&cluster);
    printf("  %c is elected\n", 'A' + leader);
    propose(leader, "d");
    raft_fixture_step_until_elapsed(&cluster, 1000);
    show(B);
    show(C);
    raft_fixture_close(&cluster);
}
C
cc -Iusr/include main.c usr/lib/*/libraft.a -o finding
{ ./finding; ./finding control; } | tee seen
diff seen - <<'SEEN'
with the old entry alone:
  A: term 6, last index 2, commit index 2, applied "a"
  C: term 6, last index 2, commit index 1, applied ""
  B is elected
  the client of d is told of success
  B: term 8, last index 3, commit index 3, applied "bd"
  C: term 8, last index 3, commit index 3, applied "bd"
with an entry of the leader's own term:
  the client of c is told of success
  A: term 6, last index 3, commit index 3, applied "ac"
  C: term 6, last index 3, commit index 1, applied ""
  C is elected
  the client of d is told of success
  B: term 7, last index 4, commit index 4, applied "acd"
  C: term 7, last index 4, commit index 4, applied "acd"
SEEN
