#!/usr/bin/env bash
# Installs the pinned clients and linters, and prints their folder. Needs pip and npm.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
folder=$(realpath -m "${TARGET_DIR:-$here/../../target}")/redis-clients
mkdir -p "$folder"
cd "$folder"

# A list is copied last, so that an installation that was interrupted is made again.
if ! cmp -s "$here/requirements.txt" python/requirements.txt; then
    rm -rf python
    python3 -m pip install -q --target python -r "$here/requirements.txt" >&2
    cp "$here/requirements.txt" python
fi
if ! cmp -s "$here/package-lock.json" node_modules/package-lock.json; then
    cp "$here"/package{,-lock}.json .
    npm ci --ignore-scripts --no-audit --no-fund --loglevel error >&2
    cp package-lock.json node_modules
fi

# Node.js looks for packages only in the folders above a script.
rm -f ./*.js
cp "$here"/*.js .
echo "$folder"
