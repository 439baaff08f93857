#!/usr/bin/env bash
# Runs real Redis clients against real members: run.sh PROGRAM [TEST ...]
# Needs Debian's redis-server, redis-tools, openssl, python3-pip, nodejs and npm.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
python=(redis==8.2.1 valkey-glide==2.6.2 django==5.2.20 django-redis==7.0.0 flask-caching==2.5.1
    cachelib==0.17.2 limits==5.8.0 python-redis-lock==4.0.1)
node=(redis@6.4.0 ioredis@6.2.0 keyv@5.6.0 @keyv/redis@5.1.6 connect-redis@9.0.0
    express-session@1.19.0 rate-limiter-flexible@11.7.1 redlock@4.2.0 redis-semaphore@5.8.0)
# Each list of versions has a folder of its own, so that a changed list is installed afresh.
libraries=$here/../../target/clients/$(cksum <<<"${python[*]} ${node[*]}" | cut -d ' ' -f 1)
export QUORATE=$(realpath "$1") PYTHONPATH=$libraries NODE_PATH=$libraries/node_modules
if [ ! -e "$libraries/installed" ]; then
    python3 -m pip install -q --upgrade --no-compile --target "$libraries" "${python[@]}"
    npm install --silent --ignore-scripts --prefix "$libraries" "${node[@]}"
    touch "$libraries/installed"
fi
exec timeout 300 python3 -B "$here/clients.py" "${@:2}"
