#!/usr/bin/env bash
# Installs the Kafka clients of TestKafkaClients (test/e2e) into a directory: install.sh DIRECTORY
set -euo pipefail
out=$(realpath -m "$1")
cd "$(dirname "$0")"
mkdir -p "$out"
for artifact in org.apache.kafka:kafka-clients:4.1.0 org.slf4j:slf4j-api:1.7.36; do
	mvn --batch-mode --quiet dependency:copy -Dartifact="$artifact" -DoutputDirectory="$out"
done
javac -cp "$out/*" -d "$out" JavaClient.java
PYTHON_MODULES=pip ../../../scripts/python.sh -m pip install --quiet --upgrade --no-deps --disable-pip-version-check --root-user-action ignore \
	--target "$out/python" kafka-python==2.3.0
go build -o "$out/goclients" .
