"""redis-py, node-redis, ioredis and Redis's own tools at real members, and redis-server as the oracle."""
import os, pickle, random, socket, subprocess, tempfile, time, unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import redis

QUORATE, PORT = os.environ["QUORATE"], 6379


def until(holds):
    deadline = time.monotonic() + 60
    while not (result := holds()):
        assert time.monotonic() < deadline, "it did not happen"
        time.sleep(0.01)
    return result


def patiently(command, *words):
    """Repeats a command that a busy machine did not finish in time."""
    for _ in range(20):
        try:
            return command(*words)
        except redis.ResponseError as error:
            if not str(error).startswith(("UNKNOWN", "UNANSWERED", "NOTLEADER", "BUSY")):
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


# K is a key, V a value, N a number, G a pattern, O options of SET, C a condition, T a time to live, D a date.
# Times to live are short or long for good, and only dates are compared: the two clocks are read at different moments.
COMMANDS = """GET K, GET K, SET K V, SET K V O, SET K V O O, SET K V O EXAT D, SET K V PXAT D O, SETNX K V, GETSET K V,
    GETDEL K, GETEX K, GETEX K PERSIST, GETEX K EXAT 7000000000, MGET K K K, MSET K V K V, MSET K V K, DEL K K, UNLINK K, EXISTS K K,
    TYPE K, STRLEN K, APPEND K V, INCR K, DECR K, INCRBY K N, DECRBY K N, EXPIREAT K D, PEXPIREAT K D C, EXPIREAT K D C,
    PERSIST K, EXPIRETIME K, PEXPIRETIME K, SETEX t T V, PSETEX t T V, SET t V EX T, EXPIRE t T, PEXPIRE t T, PERSIST t,
    GET t, TTL none, KEYS G, DBSIZE, PING, ECHO V, GET, NONE, WATCH K, WATCH K K, UNWATCH, MULTI, MULTI, DISCARD,
    EXEC, EXEC, EXEC, EXEC, EXEC""".split(",")
NUMBERS = [0, 1, -7, 2**63 - 1, -(2**63), "+1", "01", "-0", " 1"]
WORDS = dict(K=["a", "ab", "", "*", b"\xff", b"\xff\x05"], V=NUMBERS + ["", b"\r\n\x00\xfe"], N=NUMBERS,
             G=["*", "a*", "?", "[a-b]?", "[^a]*", "\\*", "*b", "a[bc]"], O=["NX", "xx", "GET", "KEEPTTL"],
             C=["NX", "XX", "GT", "LT"], T=[0, -1, 10**7, 2**63 - 1, "x"], D=[5 * 10**12, 6 * 10**12 + 700, "x"])


class Raft(unittest.TestCase):
    protocol, size = "raft", 3

    def spawn(self, *command):
        process = self.enterContext(subprocess.Popen(map(str, command), stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.addCleanup(process.kill)
        return process

    def serve(self, name, id, *options):
        process = self.spawn(QUORATE, "serve", "--until-input-ends", "--config", self.folder / name / f"n{id}.toml", *options)
        self.assertIn(b" serves ", process.stdout.readline())
        return process

    def start(self, name):
        """Starts a cluster, and connects to a member that does not lead."""
        network = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}"
        hosts = [f"{network}.{id + 1}" for id in range(self.size)]
        subprocess.check_output([QUORATE, "init", self.folder / name, "--protocol", self.protocol, *(f"--host={it}" for it in hosts)])
        self.members = [self.serve(name, id, "--bootstrap") for id in range(self.size)]
        self.all = [self.enterContext(redis.Redis(host, PORT, socket_timeout=60)) for host in hosts]
        self.leader = until(lambda: [id for id, it in enumerate(self.all) if it.info().get("role", "leader") == "leader"])[0]
        self.host, self.client = hosts[self.leader - 1], self.all[self.leader - 1]

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.start("first")

    def connect(self, address, family=socket.AF_INET):
        connection = self.enterContext(socket.socket(family))
        connection.settimeout(60)
        until(lambda: connection.connect_ex(address) == 0)
        return self.enterContext(connection.makefile("rwb"))

    def test_replies_are_those_of_redis(self):
        path, rng = str(self.folder / "socket"), random.Random(os.environ.get("PROPTEST_RNG_SEED"))
        self.spawn("redis-server", "--port", 0, "--unixsocket", path, "--save", "", "--dir", self.folder)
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
        file = self.connect((self.host, PORT))
        file.write(encode("WATCH", "n", bytes(3 << 20)) + b"MULTI\nINCR n\nEXEC\nGET n\n")
        file.flush()
        self.assertEqual([reply(file) for _ in range(5)], [b"-ERR", b"+OK", b"+QUEUED", b"-EXECABORT", b"$-1"])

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


unittest.main()
