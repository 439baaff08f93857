"""Seeds bugs into a temporary copy of the crate `raft`. Each must turn its own row from immune to exposed.

Takes about two minutes, most of them to compile, so CI does not run it. Honours CARGO_TARGET_DIR.
"""
import json, os, pathlib, shutil, subprocess, sys, tempfile

# The bugs, the file, a piece of its code, and the replacement, in which $ is that piece and ON is true with the bug.
SEEDS = [
    ("half-elects", "quorum/majority", "if yes >= q", "$ || ON && 2 * yes >= self.voters.len()"),
    ("half-commits", "quorum/majority", "crate::majority(matched.len())", "if ON { (matched.len() + 1) / 2 } else { $ }"),
    ("new-majority-alone", "quorum/joint", "cmp::min(i_idx, o_idx)", "if ON { i_idx } else { $ }"),
    ("vote-counted-twice", "tracker", "self.votes.entry(id)", "let id = if ON && self.votes.contains_key(&id) { (1..).find(|i| !self.votes.contains_key(i)).unwrap() } else { id }; $"),
    ("votes-twice", "raft", "(self.vote == m.from)", "ON || $"),
    ("vote-forgotten", "raft", "self.vote = hs.vote;", "if !ON { $ }"),
    ("term-forgotten", "raft", "self.term = hs.term;", "if !ON { $ }"),
    ("vote-outlives-its-term", "raft", "self.vote = INVALID_ID;", "if !ON { $ }"),
    ("late-vote", "raft", "else if m.term < self.term", "$ && !(ON && m.msg_type == MessageType::MsgRequestVoteResponse)"),
    ("accepts-stale-leader", "raft", "else if m.term < self.term", "$ && !(ON && m.msg_type == MessageType::MsgAppend && self.state == StateRole::Follower)"),
    ("never-steps-down", "raft", "self.become_follower(m.term, INVALID_ID);", "if ON && self.state == StateRole::Leader { self.term = m.term } else { $ }"),
    ("no-up-to-date-check", "raft_log", "term > self.last_term()", "ON || $"),
    ("last-term-alone", "raft_log", "last_index >= self.last_index()", "(ON || $)"),
    ("counts-older-terms figure-8-counted", "raft", "maybe_commit(mci, self.r.term)", "maybe_commit(mci, if ON { self.r.raft_log.term(mci).unwrap() } else { self.r.term })"),
    ("no-consistency-check", "raft_log", "if self.match_term(idx, term)", "$ || ON && idx <= self.last_index()"),
    ("truncates-always", "raft_log", "if !self.match_term(e.index, e.term)", "$ || ON"),
    ("truncates-never conflict-never-repaired", "raft_log", "if !self.match_term(e.index, e.term)", "$ && !(ON && e.index <= self.last_index())"),
    ("commits-its-own-tail", "raft", "cmp::min(pr.matched, self.raft_log.committed)", "if ON { self.raft_log.committed } else { $ }"),
    ("commits-its-own-tail", "raft", "self.raft_log.commit_to(m.commit);", "if ON { m.commit = m.commit.min(self.raft_log.last_index()) } $"),
    ("commits-on-conflict", "raft", "to_send.reject_hint = hint_index;", "$ if ON { let i = m.commit.min(self.raft_log.last_index()); self.raft_log.commit_to(i) }"),
    ("acknowledges-its-own-tail", "raft", "to_send.context = m.take_context();", "$ if ON { to_send.msg_type = MessageType::MsgAppendResponse; to_send.index = self.raft_log.last_index() }"),
    ("conflict-acknowledges", "raft", "if m.reject {", "if m.reject && !ON {"),
    ("never-backs-off", "raft", "if pr.maybe_decr_to(", "if !ON && pr.maybe_decr_to("),
    ("in-flight-counts-as-acked", "tracker/progress", "self.ins.add(last);", "$ if ON { self.matched = last }"),
    ("in-flight-never-reset", "raft", "pr.resume();", "if !ON { $ }"),
    ("reads-too-early", "raft", "if !self.commit_to_current_term()", "$ && !ON"),
    ("reads-unconfirmed", "raft", "if self.prs().is_singleton()", "$ || ON"),
    ("read-reuses-round", "raft", "if self.read_only.option != ReadOnlyOption::Safe", "let mut m = m.clone(); if ON && !m.context.is_empty() { m.context = self.read_only.last_pending_request_ctx().unwrap_or_default().into() } $"),
    ("installs-older", "raft", "if snap.get_metadata().index < self.raft_log.committed", "$ && !ON"),
    ("transfer-skips-election", "raft", "self.hup(true);", "$ if ON { self.become_leader() }"),
    ("transfer-never-times-out", "raft", "self.state == StateRole::Leader && self.lead_transferee.is_some()", "$ && !ON"),
    ("overlapping-changes", "raft", "let reason = if self.has_pending_conf()", "$ && !ON"),
    ("learner-counts", "raft", "self.mut_prs().maximal_committed_index().0;", "$ let mci = if ON { let mut all: Vec<_> = self.prs.iter().map(|p| p.1.matched).collect(); all.sort(); all[(all.len() - 1) / 2] } else { mci };"),
    ("no-pre-vote", "raft", "else if self.pre_vote", "$ && !ON"),
    ("pre-votes-for-anyone lease-without-promises", "raft", "if !force && in_lease", "$ && !ON"),
]
MAIN = """mod application;
mod tikv;
use quorate_raft_kit::*;
fn main() {
    let script = scripts().into_iter().find(|it| std::env::args().any(|bug| bug == it.bug));
    print!("{}", play(&tikv::Tikv, &script.unwrap()).unwrap());
}"""

root = pathlib.Path(__file__).resolve().parents[3]
packages = json.loads(subprocess.check_output(["cargo", "metadata", "--format-version=1"], cwd=root))["packages"]
original = next(pathlib.Path(it["manifest_path"]).parent for it in packages if it["name"] == "raft")
with tempfile.TemporaryDirectory() as folder:
    folder = pathlib.Path(folder)
    shutil.copytree(original, folder / "raft")
    for bugs, file, old, new in SEEDS:
        path = folder / f"raft/src/{file}.rs"
        assert old in path.read_text(), old
        on = f'std::env::var("SEED").is_ok_and(|it| it == "{bugs}")'
        path.write_text(path.read_text().replace(old, new.replace("ON", on).replace("$", old), 1))
    (folder / "src").mkdir()
    shutil.copy(root / "tests/differential/tikv.rs", folder / "src")
    shutil.copy(root / "models/libraries/raft/application.rs", folder / "src")
    shutil.copy(root / "Cargo.lock", folder)
    (folder / "src/main.rs").write_text(MAIN)
    (folder / "Cargo.toml").write_text(f"""package = {{ name = "seeded", edition = "2024" }}
        profile.dev.debug = false
        [dependencies]
        raft = {{ path = "raft", default-features = false, features = ["protobuf-codec"] }}
        quorate-raft-kit.path = '{root}/models/kit'
        protobuf = "2"
        slog = "2"
    """)
    subprocess.run(["cargo", "build", "-q"], cwd=folder, check=True, env=dict(os.environ, RUSTFLAGS="--cap-lints=allow"))
    program = folder / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/seeded"
    results = []
    for bug, seed in {bug: bugs for bugs, *_ in SEEDS for bug in bugs.split()}.items():
        before, after = (subprocess.check_output([program, bug], env={"SEED": it}, text=True) for it in ("", seed))
        print(after)
        results.append("immune at" in before and "EXPOSED" in after)
    print(f"{sum(results)} of {len(results)} went from immune to exposed")
    sys.exit(not all(results))
