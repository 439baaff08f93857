"""Libraries with their default settings and Redis's own tools at real members, and redis-server as the oracle."""
import asyncio, contextlib, itertools, os, pickle, random, re, select, socket, subprocess, tempfile
import threading, time, types, unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import django.conf, flask, flask_caching, glide, limits, redis, redis_lock
from django.core.cache.backends.redis import RedisCache as DjangoCache
from django_redis.cache import RedisCache as DjangoRedisCache

django.conf.settings.configure()
QUORATE, PORT = os.environ["QUORATE"], 6379


def until(holds):
    deadline = time.monotonic() + 60
    while not (result := holds()):
        assert time.monotonic() < deadline, "it did not happen"
        time.sleep(0.01)
    return result


def patiently(command, *words, passing=("UNKNOWN", "UNANSWERED", "NOTLEADER", "BUSY")):
    """Repeats a command that a busy machine did not finish in time."""
    for _ in range(20):
        try:
            return command(*words)
        except redis.ResponseError as error:
            if not str(error).startswith(passing):
                raise
    raise TimeoutError


def encode(*words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def reply(file):
    """A reply as it is on the wire; of an error, its code."""
    line = file.readline().split()[0]
    if line[:1] not in b"$*" or line[1:] == b"-1":
        return line
    count = int(line[1:])
    return b"$" + file.read(count + 2) if line[:1] == b"$" else [reply(file) for _ in range(count)]


# S is a script, A a small amount, K a key, V a value, N a number, G a pattern, O options of SET, C a condition,
# F a mode of flushing, T a time to live, D a date.
# Times to live are short or long permanently, and only dates are compared: the two clocks are read at different moments.
COMMANDS = """GET K, GET K, SET K V, SET K V O, SET K V O O, SET K V O EXAT D, SET K V PXAT D O, SETNX K V, GETSET K V,
    GETDEL K, GETEX K, GETEX K PERSIST, GETEX K EXAT 7000000000, MGET K K K, MSET K V K V, MSET K V K, DEL K K, UNLINK K, EXISTS K K,
    TYPE K, STRLEN K, APPEND K V, INCR K, DECR K, INCRBY K N, DECRBY K N, EXPIREAT K D, PEXPIREAT K D C, EXPIREAT K D C,
    PEXPIREAT K D C C, EXPIREAT K D XX C, PEXPIREAT K D C C C, EXPIREAT K D O, FLUSHDB F, FLUSHALL F F,
    PERSIST K, EXPIRETIME K, PEXPIRETIME K, SETEX t T V, PSETEX t T V, SET t V EX T, EXPIRE t T, PEXPIRE t T, PERSIST t,
    GET t, TTL none, KEYS G, DBSIZE, PING, ECHO V, GET, NONE, WATCH K, WATCH K K, UNWATCH, MULTI, MULTI, DISCARD,
    EXEC, EXEC, EXEC, EXEC, EXEC, EVAL S 1 c A, EVAL S 1 c A, GET c, DEL c, SET c x, EXPIREAT c D, EXPIRETIME c, EXEC V""".split(",")
# The two scripts of `incr` in django-redis. They get a key of their own, as Lua rounds numbers above 2^53.
SCRIPTS = ["return redis.call('INCRBY', KEYS[1], ARGV[1])", """local exists = redis.call('EXISTS', KEYS[1])
    if (exists == 1) then return redis.call('INCRBY', KEYS[1], ARGV[1]) else return false end"""]
RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end"
# Each is sent alone, and the first few also within a transaction.
EDGES_OF_TRANSACTIONS = """MULTI x, EXEC x, DISCARD x, UNWATCH x, WATCH, MULTI, WATCH a, PING a b, ECHO, ECHO a b, GET,
    DBSIZE x, MSET a, MSET a b c, EVAL x, SCRIPT, SCRIPT EXISTS, SCAN, SELECT, AUTH, CLIENT, CONFIG""".split(",")
EDGES = """SELECT 0, SELECT x, SELECT 0 0, AUTH a b c, HELLO x, HELLO 4, HELLO 2 x, HELLO 2 AUTH a, HELLO 2 SETNAME é,
    CLIENT x, CLIENT ID x, CLIENT SETNAME, CLIENT SETNAME é, CLIENT GETNAME, CLIENT SETNAME a, CLIENT GETNAME,
    CLIENT SETNAME "", CLIENT GETNAME, CLIENT GETNAME x, CLIENT NO-EVICT, CLIENT NO-EVICT on, CLIENT SETINFO, CONFIG GET,
    CONFIG GET none, CONFIG x, COMMAND COUNT x, COMMAND x, QUIT x""".split(",")
NUMBERS = [0, 1, -7, 2**63 - 1, -(2**63), "+1", "01", "-0", " 1"]
WORDS = dict(S=SCRIPTS, A=[1, -7, 0],
             K=["a", "ab", "", "*", b"\xff", b"\xff\x05"], V=NUMBERS + ["", b"\r\n\x00\xfe"], N=NUMBERS,
             G=["*", "a*", "?", "[a-b]?", "[^a]*", "\\*", "*b", "a[bc]"], O=["NX", "xx", "GET", "KEEPTTL"],
             F=["SYNC", "async", "x"], C=["NX", "XX", "GT", "LT"], T=[0, -1, 10**7, 2**63 - 1, "x"], D=[5 * 10**12, 6 * 10**12 + 700, "x"])


class Cluster(unittest.TestCase):
    protocol, size = "raft", 3
    flags = ()

    def spawn(self, *command):
        process = self.enterContext(subprocess.Popen(map(str, command), stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.addCleanup(process.kill)
        return process

    def serve(self, name, id, *options):
        process = self.spawn(QUORATE, "serve", "--until-input-ends", "--config", self.folder / name / f"n{id}.toml", *options)
        self.assertIn(b" serves ", process.stdout.readline())
        return process

    def start(self, name):
        """Starts a cluster, waits until all members are ready, and connects to one that does not lead."""
        network = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}"
        hosts = [f"{network}.{id + 1}" for id in range(self.size)]
        subprocess.check_output([QUORATE, "init", self.folder / name, "--protocol", self.protocol, *self.flags,
                                 *(f"--host={it}" for it in hosts)])
        options = self.secure(self.folder / name, hosts)
        self.members = [self.serve(name, id, "--chaos") for id in range(self.size)]
        self.all = [self.enterContext(redis.Redis(host, PORT, **options)) for host in hosts]
        # Even the leader is not ready until it has heard how far the others have come.
        until(lambda: all(it.info()["ready"] == "yes" for it in self.all))
        self.leader = until(lambda: [id for id, it in enumerate(self.all) if it.info().get("role", "leader") == "leader"])[0]
        self.hosts, self.host, self.client = hosts, hosts[self.leader - 1], self.all[self.leader - 1]
        self.url = f"redis://{self.host}:{PORT}"

    def secure(self, folder, hosts):
        """Changes the settings before the members start. Returns the options that redis-py then needs."""
        return {}

    def chaos(self, *words, host=None):
        """Injects a fault at a member, by default that of `self.client`."""
        password = next((self.folder / "first").rglob("operators.password")).read_text().strip()
        with redis.Redis(host or self.host, PORT, password=password) as operator:
            operator.execute_command("CHAOS", *words)

    def while_cut_off(self, calls):
        """Makes the calls at once at a member that is cut off for 5.2 s. Returns their results or errors."""
        self.chaos("CUT", *(id for id, host in enumerate(self.hosts) if host != self.host))
        with ThreadPoolExecutor(len(calls)) as pool:
            futures = [pool.submit(call) for call in calls]
            time.sleep(5.2)
            self.chaos("HEAL")
        patiently(self.client.set, "healed", 1)
        return [it.exception() or it.result() for it in futures]

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.start("first")

    def connect(self, address, family=socket.AF_INET):
        connection = self.enterContext(socket.socket(family))
        connection.settimeout(60)
        until(lambda: connection.connect_ex(address) == 0)
        return self.enterContext(connection.makefile("rwb"))

    def start_redis(self):
        path = str(self.folder / "socket")
        self.spawn("redis-server", "--port", 0, "--unixsocket", path, "--save", "", "--dir", self.folder)
        return path


class Raft(Cluster):
    def test_a_member_that_is_cut_off_answers_before_a_library_resends(self):
        cache = DjangoRedisCache(self.url, {})
        cache.set("count", 0)
        keys = [f"counter {it}" for it in range(8)]
        calls = [lambda key=key: self.client.incr(key) for key in keys]
        *errors, django_error = self.while_cut_off(calls + [lambda: cache.incr("count")])
        for key, error in zip(keys, errors):
            self.assertIsInstance(error, redis.ResponseError)
            allowed = [None, b"1"] if str(error).startswith("UNKNOWN") else [None]
            self.assertIn(patiently(self.client.get, key), allowed, error)
        # After a ResponseError, django-redis would have counted again with GET and SET.
        self.assertIsInstance(django_error, redis.ConnectionError)
        self.assertIn(cache.get("count"), [0] if isinstance(django_error, redis.BusyLoadingError) else [0, 1])

    def test_valkey_glide_connects_at_any_member(self):
        async def connect(*hosts):
            addresses = [glide.NodeAddress(host, PORT) for host in hosts]
            return await glide.GlideClient.create(glide.GlideClientConfiguration(addresses))

        async def write(client, value):
            # A busy machine may miss the default timeout of 250 ms.
            for _ in range(100):
                with contextlib.suppress(glide.TimeoutError):
                    return await client.exec(glide.Batch(True).set("key", value).get("key"), True)

        async def visit():
            for host in self.hosts:
                client = await connect(host)
                self.assertEqual(await write(client, host), ["OK", host.encode()])
                await client.close()
            with self.assertRaisesRegex(glide.ClosingError, "(?i)primary"):
                await connect(*self.hosts)

        asyncio.run(visit())

    def test_replies_are_those_of_redis(self):
        path, rng = self.start_redis(), random.Random(os.environ.get("PROPTEST_RNG_SEED"))
        pairs = [(self.connect((self.host, PORT)), self.connect(path, socket.AF_UNIX)) for _ in range(2)]
        draw = lambda: encode(*(rng.choice(WORDS.get(it, [it])) for it in rng.choice(COMMANDS).split()))
        inline = [b"""SET "a" 'it\\'s \\n'\r\n""", b"GET a\n", b'ECHO "\\xff\\n\\" \\xz"\r\n', b'echo ""\r\n']
        aborted = 0
        for requests in [inline] + [[draw() for _ in range(rng.randint(1, 20))] for _ in range(300)]:
            # Keys come in any order, so they are not asked for within a transaction.
            requests = [one for it in requests for one in ([b"EXEC\r\n", it] if b"KEYS" in it else [it])]
            for file in (pair := rng.choice(pairs)):
                file.write(b"".join(requests))
                file.flush()
            for request in requests:
                ours, theirs = (sorted(reply(it)) if b"KEYS" in request else reply(it) for it in pair)
                self.assertEqual(ours, theirs, (request, requests))
                aborted += ours == b"*-1"
        self.assertGreater(aborted, 0)

    def test_locks_and_expiry(self):
        with self.client.lock("lock", timeout=1000) as lock:
            self.assertFalse(self.all[0].lock("lock").acquire(blocking=False))
            for change, ttl in [(lambda: lock.extend(500), 1500), (lock.reacquire, 1000), (lambda: lock.extend(300, True), 300)]:
                change()
                self.assertAlmostEqual(self.client.ttl("lock"), ttl, delta=60)
        began, lost = time.time(), self.client.lock("lock", timeout=0.3)
        self.assertTrue(lost.acquire(blocking=False))
        until(lambda: not self.all[0].exists("lock"))
        self.assertGreaterEqual(time.time() - began, 0.3)
        with self.all[0].lock("lock"):
            self.assertRaises(redis.exceptions.LockNotOwnedError, lost.release)

    def test_what_only_redis_would_execute_aborts_its_transaction(self):
        self.assertRaisesRegex(redis.ResponseError, "no Lua", self.client.pipeline().incr("n").eval("return 1", 0).execute)
        self.assertIsNone(self.client.get("n"))

    def test_a_failed_watch_leaves_nothing_behind(self):
        file = self.connect((self.host, PORT))
        file.write(encode("WATCH", "n", bytes(3 << 20)) + b"MULTI\nINCR n\nEXEC\n")
        file.flush()
        self.assertEqual([reply(file) for _ in range(4)], [b"-ERR", b"+OK", b"+QUEUED", [b":1"]])

    def test_bytes_and_deadlines_outlast_catching_up_restarts_and_exports(self):
        values = {b"\xff%d" % it: pickle.dumps(it) for it in range(40)} | {b"large": os.urandom(1 << 20)}
        late = (self.leader + 1) % self.size
        self.members[late].kill()
        patiently(self.client.mset, values)
        patiently(self.client.pexpireat, b"\xff1", 5 * 10**12)
        # So much that the log is compacted: by its size in Raft, and by its length in PBFT.
        for _ in range(50):
            patiently(self.client.set, "filler", bytes(1 << 20 if self.protocol == "raft" else 1))
        self.client.delete("filler")
        self.assertRaisesRegex(redis.ResponseError, "too long", patiently, self.client.append, "large", bytes(1 + (1 << 20)))
        pipeline = self.client.pipeline().incr("n").mget(["large"] * 4)
        self.assertRaisesRegex(redis.ResponseError, "too long", pipeline.execute)
        self.members[late] = self.serve("first", late)
        until(lambda: patiently(self.client.delete, "n") == 0 and self.all[late].info()["keys"] == len(values))
        for id, member in enumerate(self.members):
            member.kill(), member.wait(), self.serve("first", id)
        self.start("second")
        for command, name in [("export", "first"), ("import", "second")]:
            subprocess.check_output([QUORATE, command, self.folder / "all", "--config", self.folder / name / "n0.toml"])
        self.assertEqual(sorted(self.client.scan_iter("[^q]*")), sorted(values))
        self.assertTrue(patiently(self.client.mget, [*values] + ["none"] * 5000) == [*values.values()] + [None] * 5000)
        self.assertEqual(self.client.pexpiretime(b"\xff1"), 5 * 10**12)

    def test_a_client_may_send_everything_before_it_reads(self):
        file, value = self.connect((self.host, PORT)), os.urandom(2000)
        file.write(encode("SET", "key", value) + (encode("ECHO", value) * 9 + encode("GET", "key")) * 1000)
        file.flush()
        self.assertEqual({reply(file) for _ in range(10_001)}, {b"+OK", b"$%b\r\n" % value})
        piped = subprocess.check_output(["redis-cli", "-h", self.host, "--pipe"], input=encode("INCR", "n") * 10_000)
        self.assertIn(b"errors: 0, replies: 10000", piped)
        self.assertEqual(self.client.get("n"), b"10000")

    def test_no_client_notices_that_the_leader_is_killed(self):
        def transfer():
            count = 0
            while not self.client.exists("stop"):
                count += 1
                self.assertEqual(self.client.pipeline().incr("redis-py").decr("redis-py owes").execute(), [count, -count])

        node = self.spawn("node", Path(__file__).with_suffix(".js"), self.host, PORT)
        with ThreadPoolExecutor() as pool:
            python, names = pool.submit(transfer), ["redis-py", "node-redis", "ioredis"]
            try:
                until(lambda: node.poll() or all(self.client.mget(names)))
                benchmark = self.spawn("redis-benchmark", "-h", self.host, "-q", "-n", 500, "-t", "ping,set,get,incr,mset")
                until(lambda: self.client.exists("counter:__rand_int__"))
                self.members[self.leader].kill()
                self.assertIn(b"MSET", benchmark.communicate()[0])
            finally:
                patiently(self.client.set, "stop", 1)
        self.assertEqual([python.result(), node.wait(), benchmark.wait()], [None, 0, 0])
        self.assertEqual(self.client.get("counter:__rand_int__"), b"500")
        for name in names:
            self.assertEqual(sum(map(int, self.client.mget(name, f"{name} owes"))), 0)


class Pbft(Raft):
    protocol, size = "pbft", 4


PAGE = (Path(__file__).parent / "../../models/book/reference/errors.md").read_text()
# The functions of that page.
book = types.ModuleType("book")
exec("".join(re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)), vars(book))


class RetriesAtRaft(Cluster):
    def test_a_retry_gets_the_first_reply_and_leaves_nothing_in_the_pool(self):
        client = self.all[self.leader]
        self.assertEqual(book.once(self.all, "n", "SET", "n", 0), b"OK")
        ids = [patiently(client.execute_command, "REQUESTID", "n") for _ in range(2)]
        # Each of these clients keeps one connection of the pool until the block ends.
        with client.client() as first, client.client() as second:
            for id, words, expected in zip(ids, [("GETSET", "n", 100), ("INCR", "n")], [b"0", 101]):
                for connection in first, second:
                    self.assertEqual(patiently(connection.execute_command, "ONCE", id, *words), expected)
        with ThreadPoolExecutor(2) as threads:
            sums = threads.map(lambda _: client.incr("n"), range(100))
            self.assertEqual(sorted(sums), list(range(102, 202)))
            locked = threads.map(lambda _: client.set("lock", 1, nx=True), range(2))
            self.assertEqual(set(locked), {True, None})

    def test_the_function_of_the_book_outlasts_a_member(self):
        self.assertEqual(book.once(self.all, "n", "INCR", "n"), 1)
        self.members[0].kill()
        self.assertEqual(book.once(self.all, "n", "INCR", "n"), 2)


class RetriesAtDatabase(RetriesAtRaft):
    protocol, flags = "database", ["--writes=agreed"]


def frame(file):
    """The bytes of one request or reply, in either version of the protocol."""
    line = file.readline()
    if not line:
        raise ConnectionResetError
    kind = line[:1]
    if kind not in b"$=*%" or line[1:2] == b"-":
        return line
    count = int(line[1:])
    if kind in b"$=":
        return line + file.read(count + 2)
    return line + b"".join(frame(file) for _ in range(2 * count if kind == b"%" else count))


def relayed(name, send):
    """A *wire* gets the name of each command, and a function that sends the command to the member.
    It returns the reply, or None to close the client's connection. This one has no fault."""
    return send()


class Loss:
    """A wire that loses the first reply to a command, other than an error."""

    def __init__(self, command):
        self.command, self.has_happened, self.seen = command, False, set()

    def __call__(self, name, send):
        self.seen.add(name)
        reply = send()
        if name != self.command or self.has_happened or reply.startswith(b"-"):
            return reply
        self.has_happened = True
        return None


class RecipeCluster(Cluster):
    """A cluster at which `Recipes` runs the functions of the book. A proxy stands before each
    member, and passes each client's commands through that client's wire."""

    def __init__(self, protocol, size, *flags):
        super().__init__("check")
        self.protocol, self.size, self.flags = protocol, size, flags
        self.has_transactions = protocol in ["raft", "pbft"]
        self.wires, self.numbers = {}, itertools.count()

    def secure(self, folder, hosts):
        timeouts = dict(raft="give_up_ms = 500", pbft="suspect_ms = 500")
        for path in folder.glob("*.toml"):
            table = f"[timeouts]\ncommand_ms = 600\n{timeouts.get(self.protocol, '')}\n"
            path.write_text(path.read_text() + table)
        return {}

    def proxy(self, host):
        """Returns the port of a proxy for a member."""
        def relay(client):
            # A wire may keep `send`, and with it the connection to the member, beyond this call.
            member, wire = socket.create_connection((host, PORT)), relayed
            self.addCleanup(member.close)
            replies = member.makefile("rb")
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with client, client.makefile("rb") as requests, contextlib.suppress(OSError):
                while request := frame(requests):
                    words = request.decode().split("\r\n")[2::2]
                    if words[:2] == ["CLIENT", "SETNAME"]:
                        wire = self.wires[words[2]]
                    send = lambda request=request: member.sendall(request) or frame(replies)
                    reply = send() if words[0] in ["HELLO", "CLIENT"] else wire(words[0], send)
                    if reply is None:
                        return
                    client.sendall(reply)

        def accept():
            with contextlib.suppress(OSError):
                while True:
                    threading.Thread(target=relay, args=[server.accept()[0]], daemon=True).start()

        server = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        threading.Thread(target=accept, daemon=True).start()
        return server.getsockname()[1]

    def through(self, wire, resends=False, **options):
        """Returns a client for each member, beginning with `self.first`."""
        name = self.fresh()
        self.wires[name] = wire
        if not resends:
            options["retry"] = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
        ports = self.ports[self.first:] + self.ports[:self.first]
        return [redis.Redis("127.0.0.1", port, client_name=name, **options) for port in ports]

    def fresh(self):
        return f"k{next(self.numbers)}"

    def healthy(self):
        return [client for id, client in enumerate(self.all) if id != self.cut_off]

    def ask(self, *command):
        return book.once(self.healthy(), command[1], *command)

    def cut(self, id):
        self.cut_off = id
        self.chaos("CUT", *(it for it in range(self.size) if it != id), host=self.hosts[id])

    def heal(self):
        for host in self.hosts:
            self.chaos("HEAL", host=host)
        self.cut_off = None

    def accounts(self):
        keys = [self.fresh() for _ in range(3)]
        self.ask("MSET", keys[0], 100, keys[1], 0, keys[2], 0)
        return keys

    def expect(self, keys, values):
        """Checks the keys' values now, and again at the end, when no attempt is under way."""
        expected = dict(zip(keys, values))
        self.expected.update(expected)
        self.assertEqual(self.read(keys), expected)

    def read(self, keys):
        if self.has_transactions:
            values = self.ask("MGET", *keys)
        else:
            values = [self.ask("GET", key) for key in keys]
        return dict(zip(keys, map(int, values)))

    def count(self, wire, resends=False):
        key = self.fresh()
        self.assertEqual(book.once(self.through(wire, resends), key, "INCR", key), 1)
        self.expect([key], [1])

    def update(self, wire, resends=False):
        key, rivals = self.fresh(), [10]
        self.ask("SET", key, 0)

        def change(old):
            if rivals:
                self.ask("INCRBY", key, rivals.pop())
            return int(old) + 1

        # The reply that matters is the last: that of the CAS which succeeds, after one that failed.
        replies = itertools.count(1)

        def last(name, send):
            reply = send()
            is_early = name == "ONCE" and not reply.startswith(b"-") and next(replies) < 4
            return reply if is_early else wire(name, lambda: reply)

        self.assertEqual(book.update(self.through(last, resends), key, change), 11)
        self.expect([key], [11])

    def lock(self, wire, resends=False):
        def acquire(members, token):
            # On a busy machine, the others may confirm a member's clock too late for the command.
            return patiently(book.acquire, members, key, token, 10**6, passing="BUSY this member's clock")

        key = self.fresh()
        self.assertTrue(acquire(self.through(wire, resends), 1))
        self.assertIsNone(acquire(self.healthy(), 2))
        self.expect([key], [1])

    def move(self, wire, resends=False):
        a, b, _ = self.accounts()
        commands = ["DECRBY", a, 10], ["INCRBY", b, 10]
        self.assertEqual(book.once(self.through(wire, resends), a, *commands), [90, 10])
        self.expect([a, b], [90, 10])

    def transfer(self, wire, resends=False, spent=30):
        """Transfers 10 of 100. A rival spends some between the first read and its transaction."""
        a, b, c = self.accounts()
        name, rivals, is_covered = self.fresh(), [self.fresh()], spent <= 90

        def with_rival(command, send):
            if command == "MULTI" and rivals:
                book.transfer(self.healthy(), rivals.pop(), a, c, spent)
            reply = send()
            is_aborted = command == "EXEC" and reply in [b"_\r\n", b"*-1\r\n"]
            return reply if is_aborted else wire(command, lambda: reply)

        members = self.through(with_rival, resends)
        self.assertEqual(book.transfer(members, name, a, b, 10), is_covered)
        # A repetition gets the same answer, even when the money is back.
        self.assertTrue(book.transfer(self.healthy(), self.fresh(), c, a, spent))
        self.assertEqual(book.transfer(self.healthy(), name, a, b, 10), is_covered)
        self.expect([a, b, c], [90, 10, 0] if is_covered else [100, 0, 0])

    def overdraw(self, wire, resends=False):
        self.transfer(wire, resends, spent=95)

    def check(self):
        self.ports = [self.proxy(host) for host in self.hosts]
        self.first, self.cut_off, self.expected = 0, None, {}
        recipes = [self.count, self.update]
        if self.has_transactions:
            recipes += [self.lock, self.move, self.transfer, self.overdraw]
        # A run without faults shows which replies each recipe has.
        wires = {recipe: Loss(None) for recipe in recipes}
        with ThreadPoolExecutor(len(recipes)) as pool:
            list(pool.map(lambda recipe: recipe(wires[recipe]), recipes))
        # redis-py sends UNWATCH only after an error, which the next run need not meet.
        losses = [(recipe, name) for recipe in recipes for name in wires[recipe].seen - {"UNWATCH"}]
        self.lose_each(losses, [False, True])
        self.check_the_lines_for_redis_cli()
        self.check_final_errors()
        if self.has_transactions:
            self.check_the_mistakes()
            self.check_a_late_exec()
            self.check_an_unknown_exec()
        # The member that is cut off is the first in the list. The first to be cut off leads.
        roles = [client.info().get("role") for client in self.all]
        leader = roles.index("leader") if "leader" in roles else 0
        for turn in range(self.size):
            self.first = (leader + turn) % self.size
            self.cut(self.first)
            self.lose_each(losses, [turn % 2 == 1])
            self.heal()
            patiently(self.all[self.first].get, "healed")
        self.assertEqual(self.read(list(self.expected)), self.expected)

    def lose_each(self, losses, resending):
        def run(recipe, name, resends):
            try:
                recipe(wire := Loss(name), resends)
                self.assertTrue(wire.has_happened)
            except Exception as error:
                error.add_note(f"{recipe.__name__}, {name} lost, {resends=}, {self.cut_off=}")
                raise

        with ThreadPoolExecutor(2 * len(losses)) as pool:
            runs = [pool.submit(run, *loss, resends) for loss in losses for resends in resending]
        for it in runs:
            it.result()

    def check_the_lines_for_redis_cli(self):
        def run(line, id=""):
            line = re.sub(r"-p (\d+)", lambda it: f"-h {self.hosts[int(it[1]) - PORT]}", line)
            output = subprocess.check_output(line.replace("ID", id), shell=True, text=True).strip()
            return not output.startswith(book.PASSING) and output

        request, *attempts = PAGE.split("```sh\n")[1].split("```")[0].splitlines()
        id = until(lambda: run(request))
        self.assertEqual([until(lambda: run(line, id)) for line in attempts], ["1", "1"])

    def check_final_errors(self):
        once = lambda *command: book.once(self.all, "text", *command)
        once("SET", "text", "x")
        self.assertRaisesRegex(redis.ResponseError, "integer", once, "INCR", "text")
        why = "wrong number" if self.has_transactions else "no transactions"
        self.assertRaisesRegex(redis.ResponseError, why, once, ["SET", "text", "y"], ["GET"])
        self.assertEqual(once("GET", "text"), b"x")
        if self.has_transactions:
            failed, page = once(["INCR", "text"], ["SCAN", 0, "MATCH", "text", "COUNT", 1000])
            self.assertIsInstance(failed, redis.ResponseError)
            self.assertEqual(page[1], [b"text"])

    def check_the_mistakes(self):
        """What the book warns of does happen."""
        a, b, _ = self.accounts()
        self.assertEqual(book.once(self.all, a, ["CAS", a, 50, 40], ["CAS", b, 0, 10]), [0, 1])

        client = self.through(Loss("CAS"), resends=True)[0]
        self.assertEqual(patiently(client.execute_command, "CAS", a, 100, 90), 0)
        self.expect([a], [90])

        lock = self.through(Loss("SET"), resends=True)[0].lock(self.fresh())
        self.assertFalse(patiently(lambda: lock.acquire(blocking=False, token="1")))
        self.expect([lock.name], [1])

        def count(pipeline):
            pipeline.multi()
            pipeline.incr(b)

        patiently(self.through(Loss("EXEC"))[0].transaction, count, b)
        self.assertGreaterEqual(int(self.ask("GET", b)), 12)

        client = self.through(loss := Loss(None), resends=True, health_check_interval=1000)[0]
        with client.pipeline() as pipeline:
            patiently(pipeline.watch, b)
            self.ask("SET", b, 0)
            loss.command = "PING"
            pipeline.connection.next_health_check = 0  # As if the interval had passed.
            count(pipeline)
            # A busy machine may answer with an error, but no watch aborts the transaction.
            with contextlib.suppress(redis.ResponseError):
                self.assertEqual(pipeline.execute(), [1])

    def check_a_late_exec(self):
        """The first EXEC arrives just before the second, or after the marker has been deleted."""
        for overtakes in True, False:
            a, b, _ = self.accounts()
            name, held = self.fresh(), []

            def wire(command, send):
                if command != "EXEC":
                    return send()
                held.append(send)
                if len(held) == 2 and overtakes:
                    held[0]()
                return send() if len(held) > 1 else None

            self.assertTrue(book.transfer(self.through(wire), name, a, b, 10))
            self.assertEqual(self.ask("DEL", f"transfer:{name}"), 1)
            if not overtakes:
                held[0]()
            self.expect([a, b], [90, 10])

    def check_an_unknown_exec(self):
        """A member is cut off while it has the transaction, and returns once it has answered."""
        def transfer(wire):
            a, b, _ = self.accounts()
            self.assertTrue(book.transfer(self.through(wire), self.fresh(), a, b, 10))
            self.expect([a, b], [90, 10])

        for recipe in self.move, transfer:
            errors = []

            def wire(command, send):
                if command not in ["ONCE", "EXEC"] or errors:
                    return send()
                # All are cut off, since the recipe may have moved on from the first member.
                for id in range(self.size):
                    self.cut(id)
                errors.append(send())
                self.heal()
                return errors[0]

            recipe(wire)
            self.assertRegex(errors[0], b"^-(UNKNOWN|NOTLEADER|BUSY)")


class Recipes(unittest.TestCase):
    def test_each_recipe_takes_effect_once_whoever_is_cut_off_and_whatever_is_lost(self):
        clusters = [RecipeCluster("raft", 3), RecipeCluster("pbft", 4),
                    RecipeCluster("database", 3, "--writes=agreed")]
        with ThreadPoolExecutor(len(clusters)) as pool:
            results = list(pool.map(lambda it: it.run(unittest.TestResult()), clusters))
        for cluster, result in zip(clusters, results):
            with self.subTest(cluster.protocol):
                for _, trace in result.errors + result.failures:
                    self.fail(trace)


class Tls(Cluster):
    """The members have a key of RSA, and demand certificates of their clients."""

    def secure(self, folder, hosts):
        def new(name, *options):
            subprocess.run(["openssl", "req", "-x509", "-config", os.devnull, "-noenc", "-subj", f"/CN={name}", "-keyout", f"{name}.pem",
                            "-out", f"{name}.crt", *options], cwd=folder, check=True, capture_output=True)

        curve, signed = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"], ["-CA", "ca.crt", "-CAkey", "ca.pem", "-addext"]
        new("ca", *curve, "-addext", "basicConstraints=critical,CA:TRUE", "-addext", "keyUsage=keyCertSign")
        new("member", "-newkey", "rsa:2048", *signed, "subjectAltName=" + ",".join(f"IP:{it}" for it in hosts))
        new("client", "-newkey", "ed25519", *signed, "subjectAltName=DNS:client")
        for path in folder.glob("*.toml"):
            path.write_text(path.read_text() + '[tls]\nca = "ca.crt"\ncertificate = "member.crt"\nkey = "member.pem"\nclient_ca = "ca.crt"\n')
        self.ca, self.certificate, self.key = (str(folder / it) for it in ["ca.crt", "client.crt", "client.pem"])
        return dict(ssl=True, ssl_ca_certs=self.ca, ssl_certfile=self.certificate, ssl_keyfile=self.key, ssl_check_hostname=True)

    def test_redis_py_connects_with_tls_and_a_certificate_only(self):
        value = random.randbytes(1 << 20)
        patiently(self.client.set, "long", value)
        self.assertEqual(patiently(self.client.get, "long"), value)
        with self.assertRaisesRegex(redis.ResponseError, "requires TLS"):
            redis.from_url(self.url, protocol=3).get("long")
        with self.assertRaisesRegex(redis.ConnectionError, "certificate required"):
            redis.from_url(f"rediss://{self.host}:{PORT}", ssl_ca_certs=self.ca).get("long")

    def test_redis_cli_connects_with_tls_and_a_certificate_only(self):
        def cli(*words):
            return subprocess.run(["redis-cli", "-h", self.host, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=60).stdout

        tls = ["--tls", "--cacert", self.ca]
        until(lambda: cli(*tls, "--cert", self.certificate, "--key", self.key, "set", "colour", "green") == "OK\n")
        self.assertEqual(patiently(self.client.get, "colour"), b"green")
        self.assertIn("requires TLS", cli("get", "colour"))
        self.assertIn("Error", cli(*tls, "get", "colour"))
        self.secure = lambda *_: {}
        self.start("plain")
        self.assertIn("wrong version number", cli(*tls, "get", "colour"))


class Libraries(Cluster):
    """Behaviour that does not depend on the protocol."""

    def test_wrong_arguments_get_the_replies_of_redis(self):
        pair = self.connect((self.host, PORT)), self.connect(self.start_redis(), socket.AF_UNIX)
        around = lambda it: [it, "DISCARD", "MULTI", "INCR n", it, "INCR n", "EXEC", "GET n"]
        stale_watch = ["WATCH w", "SET w 1", "EXEC x", "MULTI", "EXEC"]
        for request in [one for it in EDGES_OF_TRANSACTIONS for one in around(it)] + stale_watch + EDGES:
            for file in pair:
                file.write(request.strip().encode() + b"\r\n")
                file.flush()
            self.assertEqual(*map(reply, pair), request)

    def test_the_caches_of_django(self):
        for cache in DjangoCache(self.url, {}), DjangoRedisCache(self.url, {}):
            self.assertRaises(ValueError, cache.incr, "n")
            self.assertFalse(cache.has_key("n"))
            cache.set_many({"n": 0, "object": {"a": [1]}}, 1000)
            with ThreadPoolExecutor(4) as pool:
                sums = pool.map(lambda _: cache.incr("n"), range(400))
            self.assertEqual(sorted(sums), list(range(1, 401)))
            self.assertEqual([cache.decr("n", 5), cache.add("n", 1), cache.touch("object", 50)], [395, False, True])
            self.assertGreater(self.client.ttl(cache.make_key("n")), 900)
            self.assertEqual(cache.get_many(["n", "object", "none"]), {"n": 395, "object": {"a": [1]}})
            cache.delete_many(["n"])
            cache.clear()
            self.assertEqual(self.client.dbsize(), 0)
        self.assertEqual(cache.incr("new", 2, ignore_key_check=True), 2)
        with cache.lock("lock"):
            self.assertEqual(cache.delete_pattern("ne*"), 1)

    def test_flask_caching(self):
        cache = flask_caching.Cache(flask.Flask(__name__), config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": self.url})
        draw = cache.memoize()(lambda _: random.random())
        self.assertEqual(draw(1), draw(1))
        cache.set_many({"a": [1], "b": 2})
        self.assertEqual([cache.add("a", 0), cache.get_many("a", "b"), cache.cache.inc("n")], [False, [[1], 2], 1])
        cache.clear()
        self.assertEqual(self.client.dbsize(), 0)

    def test_python_libraries_that_need_lua_raise_an_error(self):
        limiter = limits.strategies.FixedWindowRateLimiter(limits.storage.storage_from_string(self.url))
        self.assertRaisesRegex(redis.ResponseError, "no Lua", limiter.hit, limits.parse("1/minute"))
        lock = redis_lock.Lock(self.client, "lock")
        self.assertTrue(lock.acquire())
        self.assertRaisesRegex(redis.ResponseError, "no Lua", lock.release)

    def test_clients_that_compute_the_id_of_a_script(self):
        # Each client gets a spelling of its own, so that none finds its script loaded by another.
        for is_transaction, padding in (False, " "), (True, "  "):
            release = self.client.register_script(RELEASE + padding)
            pipeline = self.client.pipeline(is_transaction).set("lock", "mine")
            release(["lock"], ["mine"], pipeline)
            self.assertEqual(pipeline.execute(), [True, 1])
            self.assertEqual(self.client.script_exists(release.sha), [True])

        async def with_glide():
            addresses = [glide.NodeAddress(self.host, PORT)]
            client = await glide.GlideClient.create(glide.GlideClientConfiguration(addresses, request_timeout=60_000))
            await client.set("lock", "mine")
            self.assertEqual(await client.invoke_script(glide.Script(RELEASE), ["lock"], ["mine"]), 1)
            await client.close()

        asyncio.run(with_glide())

    def test_libraries_of_node(self):
        self.assertEqual(self.spawn("node", Path(__file__).with_name("libraries.js"), self.host, PORT).wait(60), 0)

    def lossy_proxy(self):
        """Returns the port of a proxy that closes the connection in place of the reply 1, which a first INCR gets."""
        def relay(client):
            with client, socket.create_connection((self.host, PORT)) as member, contextlib.suppress(OSError):
                while data := (source := select.select([client, member], [], [])[0][0]).recv(1 << 16):
                    if data.endswith(b":1\r\n") and source is member:
                        return
                    (member if source is client else client).sendall(data)

        def accept():
            with contextlib.suppress(OSError):
                while True:
                    threading.Thread(target=relay, args=[server.accept()[0]], daemon=True).start()

        server = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        threading.Thread(target=accept, daemon=True).start()
        return server.getsockname()[1]

    def test_which_libraries_resend_after_a_lost_connection(self):
        port = self.lossy_proxy()
        url = f"redis://127.0.0.1:{port}"
        plain_keys = {"KEY_FUNCTION": lambda key, *_: key}
        clients = {
            "Redis": redis.Redis("127.0.0.1", port),
            "Redis without resending": redis.Redis("127.0.0.1", port, retry=redis.retry.Retry(redis.backoff.NoBackoff(), 0)),
            "from_url": redis.from_url(url),
            "django": DjangoCache(url, plain_keys),
            "django-redis": DjangoRedisCache(url, plain_keys),
        }
        for name, client in clients.items():
            self.client.set(name, 0)
            # Django's own `incr` begins with EXISTS, whose reply the proxy would lose instead.
            with contextlib.suppress(redis.ConnectionError):
                (client._cache.get_client(write=True) if name == "django" else client).incr(name)

        async def with_glide():
            client = await glide.GlideClient.create(glide.GlideClientConfiguration([glide.NodeAddress("127.0.0.1", port)]))
            with contextlib.suppress(glide.GlideError):
                await client.incr("glide")
            await asyncio.sleep(1)
            await client.close()

        asyncio.run(with_glide())
        self.assertEqual(self.spawn("node", Path(__file__).with_name("resends.js"), "127.0.0.1", port).wait(60), 0)
        names = [*clients, "glide", "node-redis", "ioredis", "ioredis without resending"]
        counts = {name: int(self.client.get(name)) for name in names}
        self.assertEqual(counts, dict.fromkeys(names, 1) | {"Redis": 2, "ioredis": 2})


unittest.main()
