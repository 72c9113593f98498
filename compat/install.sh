#!/usr/bin/env bash
# Installs the clients and the Apache Kafka 4.4.0 jars that the compatibility tests need.
# "install.sh clients" installs only the client libraries, and "install.sh flink" also installs Flink.
# "install.sh kubernetes" installs only what the Kubernetes test needs.
# Go, Java, Node.js and Python must be installed; see CONTRIBUTING.md.
# Steps that are up to date are skipped. Downloads go to compat/.cache and built programs to compat/bin.
set -euo pipefail
cd "$(dirname "$0")"
mkdir -p .cache

# apt NAME COMMAND: installs a Debian package unless the command exists.
apt_updated=
apt() {
  command -v "$2" >/dev/null && return
  [ -n "$apt_updated" ] || { apt-get update -qq; apt_updated=1; }
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$1" >/dev/null
}

# --- the Kubernetes test: installed only by "install.sh kubernetes" ---
if [ "${1:-}" = kubernetes ]; then
  [ -x .cache/kubernetes/bin/kubelet ] || micromamba create -q -y -p "$PWD/.cache/kubernetes" --override-channels \
    -c conda-forge kubernetes-{server,node,client}=1.34 kubernetes-helm=4 etcd
  # Unpack the container runtime, because installing it would start a server.
  if [ ! -e .cache/containerd/unpacked ]; then
    apt-get update -qq
    mkdir -p .cache/containerd
    cd .cache/containerd
    apt-get download -qq containerd runc containernetworking-plugins busybox-static
    for package in *.deb; do dpkg-deb -x "$package" .; done
    rm -- *.deb
    touch unpacked
  fi
  exit 0
fi

# --- raw: kcat, Apache Kafka (broker, tools, Streams) ---
apt kcat kcat
apt maven mvn
jars=.cache/kafka-4.4.0/lib
needed=(kafka-clients kafka-tools kafka_2.13 kafka-streams)
if ! (cd "$jars" && ls "${needed[@]/%/-4.4.0.jar}") >/dev/null 2>&1; then
  mvn -q -B -f harness/pom.xml dependency:copy-dependencies -DoutputDirectory="$PWD/$jars"
fi

# --- clients: the Go, Java, Python and Node test agents ---
apt gcc gcc
[ -e /usr/include/stdio.h ] || apt libc6-dev /usr/include/stdio.h
build_rdkafka() { # build_rdkafka NAME: builds NAME's files and the other files of rdkafka2 with cgo
  local source=.cache/$1
  rm -rf "$source" && mkdir "$source"
  cp clients/rdkafka2/*.go "$source"
  cp "clients/$1"/* "$source"
  if [ "$1" = rdkafka1 ]; then sed -i.orig 's#confluent-kafka-go/v2/#confluent-kafka-go/#' "$source"/*.go; fi
  go -C "$source" mod edit -replace github.com/felixlog/felix/compat/clients/agent=../../clients/agent
  CGO_ENABLED=1 go -C "$source" build -o "$PWD/bin/$1" .
}
build_go() { # build_go NAME: builds a Go agent without cgo
  CGO_ENABLED=0 go -C "clients/$1" build -o "$PWD/bin/$1" .
}
# up_to_date STAMP FILE...: succeeds if STAMP is newer than every FILE.
up_to_date() {
  local stamp=$1 file
  shift
  [ -e "$stamp" ] || return 1
  for file in "$@"; do [ "$stamp" -nt "$file" ] || return 1; done
}
install_venv() { # install_venv DIRECTORY REQUIREMENTS
  local venv=$1 requirements=$2
  if up_to_date "$venv/.installed" "$requirements"; then return; fi
  rm -rf "$venv"
  python3 -m venv "$venv"
  "$venv/bin/pip" install -q --disable-pip-version-check --require-hashes --only-binary :all: -r "$requirements"
  touch "$venv/.installed"
}
# The lockfile pins every package by hash, and install scripts are disabled.
install_node() { # install_node DIRECTORY
  local stamp=$1/node_modules/.installed
  if up_to_date "$stamp" "$1/package-lock.json"; then return; fi
  npm ci --prefix "$1" --ignore-scripts --no-audit --no-fund --silent
  touch "$stamp"
}
build_java() { # build_java CLASSES SOURCES: compiles every Java file under SOURCES
  local classes=$1 sources=$2 stamp=$1/.built
  if [ -e "$stamp" ] && [ -z "$(find "$sources" -name '*.java' -newer "$stamp")" ]; then return; fi
  rm -rf "$classes" && mkdir -p "$classes"
  find "$sources" -name '*.java' -exec javac --release 25 -Xlint:all,-path,-classfile,-processing -cp "$jars/*" -d "$classes" {} +
  touch "$stamp"
}
mkdir -p bin
build_rdkafka rdkafka1
build_rdkafka rdkafka2
build_go sarama
build_go kafkago
install_venv .cache/venv clients/python/requirements.txt
install_venv .cache/native native/python/requirements.txt # the upstream client of the native protocol
install_venv .cache/celery sqs/python/requirements.txt
install_node clients/node
build_java bin/java clients/java
[ "${1:-}" != clients ] || exit 0

# --- clients: Sarama 1.38, which sends request versions that Kafka 4 has removed ---
build_go oldsarama

# --- native: the identity provider for felixctl login and the console ---
install_node native/oidc

# --- production: Keycloak ---
keycloak=.cache/keycloak-26.7.3
if [ ! -e "$keycloak/.built" ]; then
  rm -rf "$keycloak"
  mvn -q -B -f harness/pom.xml dependency:copy -Dartifact=org.keycloak:keycloak-quarkus-dist:26.7.3:tar.gz \
    -Dmdep.stripVersion -DoutputDirectory="$PWD/$keycloak"
  archive=$keycloak/keycloak-quarkus-dist.tar.gz
  echo "77657f30b7e90d70f727712ce1c967f430fd6a5e9f458d32d8c6df0635345f47  $archive" | sha256sum --check --quiet
  tar -xzf "$archive" -C "$keycloak" --strip-components=1
  rm "$archive"
  # Build the server and create its database here, because a first start takes minutes on a busy machine.
  "$keycloak/bin/kc.sh" build --db dev-file >/dev/null
  PASSWORD=password "$keycloak/bin/kc.sh" bootstrap-admin user --optimized --username admin \
    --password:env PASSWORD >/dev/null
  touch "$keycloak/.built"
fi

# --- raw: the plug-in that gives Apache Kafka tiered storage in a directory ---
if [ ! -e "$jars/tiered/kafka-storage-4.4.0-test-fixtures.jar" ]; then
  mvn -q -B -f harness/pom.xml dependency:copy -Dartifact=org.apache.kafka:kafka-storage:4.4.0:jar:test-fixtures \
    -DoutputDirectory="$PWD/$jars/tiered"
fi

# --- streams: the Kafka Streams applications, and the oldest client with a stable KIP-1071 ---
build_java bin/streams streams/java
for name in kafka-streams kafka-clients; do
  [ -e "$jars/streams-4.2/$name-4.2.1.jar" ] || mvn -q -B -f harness/pom.xml dependency:copy \
    -Dartifact="org.apache.kafka:$name:4.2.1" -DoutputDirectory="$PWD/$jars/streams-4.2"
done

# --- streams and the kafka-programs campaign: the programs of Kafka's system tests, and the fixtures they need ---
for artifact in kafka-streams:test kafka-streams:test-fixtures kafka-clients:test-fixtures; do
  name=${artifact%:*} classifier=${artifact#*:}
  [ -e "$jars/streams-tests/$name-4.4.0-$classifier.jar" ] || mvn -q -B -f harness/pom.xml dependency:copy \
    -Dartifact="org.apache.kafka:$name:4.4.0:jar:$classifier" -DoutputDirectory="$PWD/$jars/streams-tests"
done

# --- campaigns: network namespaces, partitions and volumes ---
apt iproute2 ip
apt nftables nft
apt e2fsprogs mkfs.ext4

# --- console: the browser ---
apt chromium chromium

# --- backup, tiered and the cluster campaign: SeaweedFS, an S3 server ---
weed=.cache/seaweedfs-4.18
if [ ! -x "$weed/bin/weed" ]; then
  command -v micromamba >/dev/null || { echo "install.sh: put micromamba on the PATH to install SeaweedFS" >&2; exit 1; }
  rm -rf "$weed"
  micromamba create -q -y -p "$PWD/$weed" --override-channels -c conda-forge seaweedfs=4.18
fi

# --- connect: Kafka Connect, MirrorMaker 2, Debezium and PostgreSQL ---
compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || apt postgresql initdb
apt pgbouncer /usr/sbin/pgbouncer
apt jq jq
install_jars() { # install_jars DIRECTORY POM
  if cmp -s "$2" "$1/pom.xml"; then return; fi
  rm -rf "$1"
  mvn -q -B -f "$2" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$PWD/$1"
  cp "$2" "$1/pom.xml"
}
install_jars .cache/connect connect/runtime.pom.xml
install_jars .cache/connectors connect/pom.xml
install_jars .cache/connect-guide connect/guide.pom.xml

# --- schemas: clients of the schema registry ---
install_node schemas/node
install_jars .cache/schemas schemas/pom.xml

# --- http: a client of Confluent's REST proxy, Schemathesis and nginx ---
apt curl curl
apt nginx-light /usr/sbin/nginx
install_node http/node
install_venv .cache/schemathesis http/requirements.txt

# --- sqs: sqs-consumer, Spring Cloud AWS, moto's tests and ElasticMQ ---
install_node sqs/node
install_jars .cache/spring sqs/spring/pom.xml
install_jars .cache/elasticmq sqs/elasticmq.pom.xml
install_venv .cache/moto sqs/python/moto.txt
moto=.cache/moto/source
if [ ! -e "$moto/tests/test_sqs/test_sqs.py" ]; then # only the source distribution has the tests
  .cache/moto/bin/pip download -q --disable-pip-version-check --no-deps --no-binary moto --require-hashes -d "$moto" \
    -r <(grep -A2 '^moto==' sqs/python/moto.txt)
  tar -xzf "$moto"/moto-*.tar.gz -C "$moto" --strip-components=1 --wildcards --no-wildcards-match-slash \
    '*/tests/__init__.py' '*/tests/test_sqs'
fi

# --- the Flink campaign: installed only by "install.sh flink" ---
if [ "${1:-}" = flink ]; then
  install_jars .cache/flink streams/flink/pom.xml
  jars=.cache/flink build_java bin/flink streams/flink
fi

# --- deploy: the tools that validate deploy/ ---
apt systemd systemd-analyze
apt systemd-container systemd-nspawn
apt rpm rpm
apt procps pgrep
apt mmdebstrap mmdebstrap
if [ ! -e .cache/debian.tar ]; then # a clean system, on which a test installs the package
  mmdebstrap --quiet --variant=minbase --include=systemd,sudo --format=tar bookworm .cache/debian.tmp
  mv .cache/debian.tmp .cache/debian.tar
fi
if [ ! -e .cache/debian-java.tar ]; then # replaces the base of the development image, and has the packages that it installs
  mmdebstrap --quiet --variant=minbase --include=curl,netcat-openbsd,openjdk-17-jre-headless,procps --format=tar bookworm \
    .cache/debian-java.tmp
  mv .cache/debian-java.tmp .cache/debian-java.tar
fi
CGO_ENABLED=0 go -C .. tool -modfile=internal/tools/nfpm.mod nfpm --version >/dev/null # the tests have no network
CGO_ENABLED=0 go -C deploy/testcontainers build -o "$PWD/bin/testcontainers-go" . # the tests of deploy/ have no network
install_jars .cache/testcontainers-java deploy/testcontainers/java/pom.xml
jars=.cache/testcontainers-java build_java bin/testcontainers-java deploy/testcontainers/java
install_venv .cache/testcontainers-python deploy/testcontainers/python/requirements.txt
install_node deploy/testcontainers/node
if ! PATH=$PWD/.cache/deploy/bin:$PATH hash helm docker-compose 2>/dev/null; then
  rm -rf .cache/deploy
  micromamba create -q -y -p "$PWD/.cache/deploy" --override-channels -c conda-forge kubernetes-helm=4 docker-compose=5
fi
if [ ! -x .cache/podman/bin/podman ]; then
  rm -rf .cache/podman
  micromamba create -q -y -p "$PWD/.cache/podman" --override-channels -c conda-forge \
    podman=5 crun aardvark-dns actionlint
fi
# Unpack promtool, because installing Debian 12's package would start a server. Later releases package it separately.
if ! PATH=$PWD/.cache/deploy/bin:$PATH hash promtool 2>/dev/null; then
  [ -n "$apt_updated" ] || apt-get update -qq
  package=$(apt-cache pkgnames promtool)
  mkdir -p .cache/deploy
  (
    cd .cache/deploy
    apt-get download -qq "${package:-prometheus}"
    dpkg-deb --fsys-tarfile prom*.deb | tar -x --strip-components=2 ./usr/bin/promtool
    rm prom*.deb
  )
fi
