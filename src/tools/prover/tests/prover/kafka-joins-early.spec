# One partition of Kafka: in-sync replicas (ISR) in place of majorities. A record is named by its
# offset and the epoch that wrote it. Truncation is given by its result, and disks lose nothing.
sort node
ordered sort epoch
ordered sort version                      # of the partition's metadata
ordered sort offset
immutable constant controller: node

local function last_epoch(node): epoch    # the controller
local function last_version(node): version
local relation isr(node, node)
local function epoch(node): epoch         # a broker
local relation leader(node)
local relation synced(node)               # it has truncated in this epoch
local relation log(node, offset, epoch)
local function end(node): offset
local function hw(node): offset           # the high watermark
local function version(node): version
local relation joining(node, node)        # the leader has asked to add this follower

fact elected(epoch, node)
fact metadata(epoch, version)
fact absent(version, node)                # not in the ISR of that version
fact wants(version, node)
fact entry(epoch, offset, epoch)          # in the log of the first epoch's leader
fact begins(epoch, offset)
fact fetched(node, epoch, ..offset)
fact watermark(epoch, ..offset)
fact acknowledged(offset, epoch)

init { isr(N, M) := true;  log(N, 0, 0) := true }

safety [one_record] acknowledged(I, U) & acknowledged(I, W) -> U = W

action elect(n, l: node, e: epoch, v: version) {
    require n = controller & isr(n, l) & last_epoch(n) < e & last_version(n) < v
    emit elected(e, l);  emit metadata(e, v);  emit absent(v, M) where !isr(n, M)
    last_epoch(n) := e;  last_version(n) := v
}
action shrink(n, m: node, v: version) {
    require n = controller & last_version(n) < v
    emit metadata(last_epoch(n), v);  emit absent(v, M) where !isr(n, M) | M = m
    isr(n, m) := false;  last_version(n) := v
}
action expand(n, m: node, v: version) {
    require n = controller & wants(last_version(n), m) & last_version(n) < v
    emit metadata(last_epoch(n), v);  emit absent(v, M) where !isr(n, M) & M != m
    isr(n, m) := true;  last_version(n) := v
}

action lead(n: node, e: epoch, v: version) {
    require elected(e, n) & metadata(e, v) & epoch(n) < e
    epoch(n) := e;  leader(n) := true;  synced(n) := true;  version(n) := v;  joining(n, M) := false
    emit entry(e, I, U) where log(n, I, U);  emit begins(e, end(n));  emit fetched(n, e, end(n))
}
action refresh(n: node, v: version) {
    require metadata(epoch(n), v) & version(n) < v
    version(n) := v;  joining(n, M) := false
}
action produce(n: node, i: offset) {
    require leader(n) & next(end(n), i)
    end(n) := i;  log(n, i, epoch(n)) := true
    emit entry(epoch(n), i, epoch(n));  emit fetched(n, epoch(n), i)
}
action invite(n, m: node, s: offset) {
    require leader(n) & fetched(m, epoch(n), hw(n))
    # The mistake (KAFKA-7128): nothing requires that the follower has caught up with this epoch.
    joining(n, m) := true;  emit wants(version(n), m)
}
action commit(n: node, i: offset) {
    require leader(n) & hw(n) < i & i <= end(n)
    require fetched(M, epoch(n), i) | absent(version(n), M) & !joining(n, M)    # KIP-497
    hw(n) := i;  emit watermark(epoch(n), i);  emit acknowledged(I, U) where log(n, I, U) & I <= i
}

action follow(n: node, e: epoch) {
    require epoch(n) < e
    epoch(n) := e;  leader(n) := false;  synced(n) := false
}
# KIP-101: keep all that the new leader has too.
definition diverges_after(n: node, i: offset) = i = end(n) | begins(epoch(n), i)
    | exists J, W. next(i, J) & entry(epoch(n), J, W) & !log(n, J, W)
action truncate(n: node, i: offset, u: epoch) {
    require !synced(n) & log(n, i, u) & entry(epoch(n), i, u) & diverges_after(n, i)
    log(n, I, U) := log(n, I, U) & I <= i;  end(n) := i;  synced(n) := true
    emit fetched(n, epoch(n), i)
}
action fetch(n: node, i: offset, u: epoch) {
    require synced(n) & next(end(n), i) & entry(epoch(n), i, u)
    end(n) := i;  log(n, i, u) := true;  emit fetched(n, epoch(n), i)
}
action learn(n: node, i: offset) {
    require synced(n) & watermark(epoch(n), i) & hw(n) < i & i <= end(n)
    hw(n) := i
}
