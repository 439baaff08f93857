# MSI cache coherence with a directory, for one line (Sorin, Hill and Wood, 2011, chapter 8).
# Messages may be repeated and reordered, so the grants to each cache are numbered.
sort node
ordered sort serial
ordered sort value
sort mode = {invalid, shared, modified}
immutable constant home: node
local function state(node): mode
local function line(node): value
local function seen(node): serial
local function entry(node, node): mode          # the directory's view of each cache
local function issued(node, node): serial
local function memory(node): value
fact get(node, mode)
fact grant(node, serial, mode, value)
fact invalidate(node, serial)
fact put_clean(node, serial)
fact put_dirty(node, serial, value)
ghost constant last_store: value
safety [single_writer] state(C) = modified & state(D) != invalid -> C = D
safety [data_value] state(C) != invalid -> line(C) = last_store
action miss(c: node, m: mode) { require state(c) < m;  emit get(c, m) }
action serve(h, c: node, m: mode, k: serial) {
    require h = home & get(c, m) & entry(h, c) = invalid & next(issued(h, c), k)
    require m = shared & (forall D. entry(h, D) != modified) | forall D. entry(h, D) = invalid
    entry(h, c) := m;  issued(h, c) := k;  emit grant(c, k, m, memory(h))
}
action recall(h, c: node) {
    require h = home & entry(h, c) != invalid
    emit invalidate(c, issued(h, c))
}
action fill(c: node, k: serial, m: mode, v: value) {
    require grant(c, k, m, v) & seen(c) < k
    state(c) := m;  line(c) := v;  seen(c) := k
}
action store(c: node, v: value) { require state(c) = modified;  line(c) := v }
before store { last_store := v }
action on_invalidate(c: node) {
    require state(c) != invalid & invalidate(c, seen(c))
    if state(c) = modified { emit put_dirty(c, seen(c), line(c)) }
    else { emit put_clean(c, seen(c)) }
    state(c) := invalid
}
action on_clean(h, c: node) {
    require h = home & put_clean(c, issued(h, c))
    entry(h, c) := invalid
}
action on_dirty(h, c: node, v: value) {
    require h = home & entry(h, c) = modified & put_dirty(c, issued(h, c), v)
    entry(h, c) := invalid;  memory(h) := v
}
