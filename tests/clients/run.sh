#!/usr/bin/env bash
# Runs real Redis clients against real members: run.sh PROGRAM [TEST ...]
# Needs Debian's redis-server, redis-tools, python3-pip, nodejs and npm.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
libraries=$here/../../target/clients
export QUORATE=$(realpath "$1") PYTHONPATH=$libraries NODE_PATH=$libraries/node_modules
[ -d "$libraries/redis" ] || python3 -m pip install -q --target "$libraries" redis==8.2.1
[ -d "$NODE_PATH/ioredis" ] || npm install --silent --ignore-scripts --prefix "$libraries" redis@6.4.0 ioredis@6.2.0
exec timeout 300 python3 -B "$here/clients.py" "${@:2}"
