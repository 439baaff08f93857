#!/usr/bin/env bash
# Lints the scripts in this folder, and the one that makes the samples of old data. Needs shellcheck,
# and what install.sh needs.
set -euo pipefail
installed=$("$(dirname "$0")/install.sh")
cd "$(dirname "$0")"
samples=../../src/server/tests/old_data
shellcheck ./*.sh
"$installed/python/bin/ruff" check --no-cache --quiet . "$samples"
"$installed/python/bin/ruff" format --no-cache --quiet --diff --line-length 100 . "$samples"
cd "$installed"
node_modules/.bin/eslint --max-warnings 0 ./*.js
