#!/usr/bin/env bash
# Lints the scripts in this folder. Needs shellcheck, and what install.sh needs.
set -euo pipefail
installed=$("$(dirname "$0")/install.sh")
cd "$(dirname "$0")"
shellcheck ./*.sh
"$installed/python/bin/ruff" check --no-cache --quiet .
"$installed/python/bin/ruff" format --no-cache --quiet --diff --line-length 100 .
cd "$installed"
node_modules/.bin/eslint --max-warnings 0 ./*.js
