#!/usr/bin/env bash
# Canonical's C library raft, as Debian's libraft-dev 0.15.0-1, seen on 2027-01-04.
# Expected, from Figure 2 of the Raft paper: a leader counts a follower as a replica only of the
# entries that are known to match its own.
# Guess before the first random runs: a follower reports only indices that have been verified.
# Seen: the reply to an empty heartbeat covers a stale entry of the follower, and the leader counts
# it. B commits "b", which no other node stores, and tells its client of success. A and C then apply
# "a" at the same index. Without the stale entry, B does not commit "b".
# The nodes run on the library's own test fixture, and the only faults are lost messages.
# The entry "b" is of B's own term, so this is not the defect of libraft-old-term-commit.sh.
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
    puts(control ? "without a stale entry:" : "with a stale entry:");
    start();

    /* A stores a command at index 2, which reaches nobody else. C elects B. */
    link_only(B, C);
    if (!control) propose(A, "a");
    assert(becomes(B, RAFT_LEADER));

    /* B's first heartbeat, which is empty, is on its way when B gets a command for index 2. */
    link_only(A, B);
    propose(B, "b");

    /* Only that heartbeat and A's reply arrive. Then B is cut off. */
    unsigned heard = raft_fixture_n_recv(&cluster, A, RAFT_IO_APPEND_ENTRIES);
    while (raft_fixture_n_recv(&cluster, B, RAFT_IO_APPEND_ENTRIES_RESULT) == 0)
        raft_fixture_step(&cluster);
    assert(raft_fixture_n_recv(&cluster, A, RAFT_IO_APPEND_ENTRIES) == heard + 1);
    link_only(A, C);
    printf("  B believes that A matches it up to index %llu\n",
           node(B)->leader_state.progress[A].match_index);
    show(B);

    /* C elects A, which commits an entry of its own term, as the paper demands. */
    assert(becomes(A, RAFT_LEADER));
    propose(A, "c");
    raft_fixture_step_until_elapsed(&cluster, 1000);
    show(A);
    show(C);
    raft_fixture_close(&cluster);
}
C
cc -Iusr/include main.c usr/lib/*/libraft.a -o finding
{ ./finding; ./finding control; } | tee seen
diff seen - <<'SEEN'
with a stale entry:
  the client of b is told of success
  B believes that A matches it up to index 2
  B: term 4, last index 2, commit index 2, applied "b"
  the client of c is told of success
  A: term 5, last index 3, commit index 3, applied "ac"
  C: term 5, last index 3, commit index 3, applied "ac"
without a stale entry:
  B believes that A matches it up to index 1
  B: term 4, last index 2, commit index 1, applied ""
  the client of c is told of success
  A: term 5, last index 2, commit index 2, applied "c"
  C: term 5, last index 2, commit index 2, applied "c"
SEEN
