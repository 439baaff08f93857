"""Tests redis-py with its defaults: redis_py.py HOST PORT PREFIX_OF_KEYS [PASSWORD]"""

import sys

import redis

INCREMENTS = 1500


def expect(reply, expected):
    assert reply == expected, f"expected {expected!r}, got {reply!r}"


def expect_error(request, mistake):
    try:
        request()
    except redis.ResponseError:
        return
    sys.exit(mistake)


host, port, prefix, *password = sys.argv[1:]
key, counter = f"{prefix}:key", f"{prefix}:counter"
login = {"password": password[0]} if password else {}
client = redis.Redis(host=host, port=int(port), **login)

expect(client.ping(), True)
expect(client.get(key), None)
expect(client.set(key, 41), True)
expect(client.incr(key), 42)
expect(client.get(key), b"42")
expect(client.delete(key), 1)
expect(client.delete(key), 0)
expect(client.execute_command("CALL", "Put", key, "blue"), b'"Done"')
expect(client.execute_command("CALL", "Get", key), b'{"Value":"blue"}')

pipeline = client.pipeline(transaction=False)
for _ in range(INCREMENTS):
    pipeline.incr(counter)
expect(pipeline.execute(), list(range(1, INCREMENTS + 1)))
expect(client.get(counter), b"%d" % INCREMENTS)

# A plain `pipeline()` is a transaction.
expect_error(client.pipeline().set(key, "red").incr(counter).execute, "a transaction was accepted")
expect_error(lambda: client.set(key, b"\xff"), "a value that is not UTF-8 was accepted")
expect(client.get(key), b"blue")
expect(client.incr(counter), INCREMENTS + 1)

expect(client.quit(), True)
client.close()
