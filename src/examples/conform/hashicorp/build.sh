#!/usr/bin/env bash
# usage: build.sh PROGRAM
# Builds the Go files of this folder against hashicorp/raft 1.5.0, as Debian 13 ships it.
#
# It needs Debian's golang-go, and golang-github-hashicorp-raft-dev for the library's dependencies.
# Debian 12 has only version 1.1.2 of the library itself. So this script unpacks Debian 13's
# package in a temporary folder, and changes nothing on the system.
set -euo pipefail
program=$(realpath "${1:?usage: build.sh PROGRAM}")
sources=$(dirname "$(realpath "$0")")
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keyring] ${mirror:?run apt-get update first} trixie main" >sources.list
mkdir -p lists/partial
apt=(apt-get -qq -o Dir::Etc::SourceList="$folder/sources.list" -o Dir::Etc::SourceParts=-
    -o Dir::State::Lists="$folder/lists" -o Dir::Cache="$folder" -o Acquire::Languages=none
    -o APT::Sandbox::User="$(id -un)")
"${apt[@]}" update
"${apt[@]}" download golang-github-hashicorp-raft-dev=1.5.0-1
dpkg-deb -x ./*.deb .

cd "$sources"
GO111MODULE=off GOPATH=$folder/usr/share/gocode:/usr/share/gocode go build -o "$program" .
