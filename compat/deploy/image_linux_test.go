package deploy

import (
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

const (
	execFelixctl    = "podman exec felix felixctl "
	hostKcat        = "kcat -b 127.0.0.1:9092 "
	productionGuide = "docs/guides/production.md"
)

func TestImage(t *testing.T) {
	startPodman(t)
	buildImage(t)
	for name, test := range map[string]func(*testing.T){
		"NoConfiguration":    testNoConfiguration,
		"Tour":               testTour,
		"OtherHostPorts":     testOtherHostPorts,
		"RandomHostPort":     testRandomHostPort,
		"RedpandaRecipe":     testRedpandaRecipe,
		"DebeziumAddress":    testDebeziumAddress,
		"Notices":            testNotices,
		"KafkaEnvironments":  testKafkaEnvironments,
		"MessageSize":        testMessageSize,
		"RejectsSecurity":    testRejectsSecurity,
		"DevelopmentCompose": testDevelopmentCompose,
		"ProductionCompose":  testProductionCompose,
	} {
		t.Run(name, func(t *testing.T) {
			defer removeContainers(t)
			test(t)
		})
	}
}

func startNode(t *testing.T, flags string) {
	t.Helper()
	sh(t, "podman run -d --name felix "+flags+" felix")
	awaitHealthy(t, "felix")
}

// startDocumentedNode runs the first docker run command of a page.
func startDocumentedNode(t *testing.T, page string) {
	t.Helper()
	text := strings.ReplaceAll(read(t, "../../"+page), "\\\n", "")
	sh(t, "podman "+regexp.MustCompile(`(?m)^docker (run .*)`).FindStringSubmatch(text)[1])
	awaitHealthy(t, "felix")
}

// signIn opens the newest console link in the log with a new browser session.
func signIn(t *testing.T) {
	t.Helper()
	links := regexp.MustCompile(`http://\S+code=\w+`).FindAllString(sh(t, "podman logs felix 2>&1"), -1)
	if links == nil {
		t.Fatal("the log has no console link")
	}
	jar, err := cookiejar.New(nil)
	check(t, err)
	resp, err := (&http.Client{Jar: jar}).Get(links[len(links)-1])
	check(t, err)
	check(t, resp.Body.Close())
	if resp.StatusCode != http.StatusOK || resp.Request.URL.Path != "/console/" {
		t.Errorf("sign-in ended at %s with %s", resp.Request.URL, resp.Status)
	}
}

// hostFelixctl copies the credentials out of the container, and returns the prefix of a native command on the host.
func hostFelixctl(t *testing.T, addr string) string {
	felix, err := harness.FelixBinary()
	check(t, err)
	dir := filepath.Join(t.TempDir(), "dev")
	sh(t, "podman cp felix:/var/lib/felix/dev/. "+dir)
	return felix + "ctl --brokers " + addr + " --ca-file " + dir + "/ca.pem --token-file " + dir + "/token "
}

func testNoConfiguration(t *testing.T) {
	startDocumentedNode(t, "docs/guides/docker.md")
	expectOutput(t, "open to anyone", "podman logs felix")
	signIn(t)
	signIn(t)
	sh(t, "echo hello | "+hostKcat+"-P -t greetings")
	native := hostFelixctl(t, "127.0.0.1:5000")
	for _, transport := range []string{"quic", "tcp"} {
		expectOutput(t, "hello", native+"sub greetings --exit --transport "+transport)
	}
	expectOutput(t, "greetings", execFelixctl+"topic list")
	expectOutput(t, "hello", execFelixctl+"queue poll greetings workers")
	sh(t, execFelixctl+"queue ack greetings workers 0:0")
	sh(t, execFelixctl+"cache create sessions")
	sh(t, execFelixctl+"cache put sessions anna online")

	sh(t, "podman stop felix")
	expectOutput(t, "status=0", "podman inspect -f 'status={{.State.ExitCode}}' felix; podman rm felix")
	startDocumentedNode(t, "README.md") // a new container on the same volume
	expectOutput(t, "hello", hostKcat+"-C -e -t greetings")
	expectOutput(t, "online", execFelixctl+"cache get sessions anna")
	expectOutput(t, "online", "curl -s 127.0.0.1:8082/caches/sessions/keys/anna")
	expectOutput(t, "[]", "curl -s localhost:8081/subjects")
	signIn(t)
}

// testTour runs the README's tour, with felixctl in the container.
func testTour(t *testing.T) {
	sh(t, "podman volume rm -f felix-data")
	startDocumentedNode(t, "README.md")
	defer sh(t, "podman rm -f felix && podman volume rm felix-data")
	_, tour, _ := strings.Cut(read(t, "../../README.md"), "In a second terminal")
	tour, _, _ = strings.Cut(tour, "## Start a cluster")
	script := "set -e\n"
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(tour, -1) {
		script += strings.ReplaceAll(block[1], "bin/felixctl", "podman exec -i felix felixctl")
	}
	if out := sh(t, script); !strings.Contains(out, "hello 3") || !strings.Contains(out, "online") {
		t.Errorf("the tour printed:\n%s", out)
	}
}

func testOtherHostPorts(t *testing.T) {
	startNode(t, "-p 127.0.0.1:19092:9092 -p 127.0.0.1:18443:8443 -p 127.0.0.1:15000:5000 "+
		"-e KAFKA_LISTENERS=PLAINTEXT://:9092 -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:19092 "+
		"-e FELIX_CONSOLE_URL=http://127.0.0.1:18443")
	signIn(t)
	sh(t, "echo hello | kcat -b 127.0.0.1:19092 -P -t greetings")
	expectOutput(t, "hello", execFelixctl+"consume greetings --exit")
	expectOutput(t, "hello", hostFelixctl(t, "127.0.0.1:15000")+"sub greetings --exit --transport tcp")
}

func testRandomHostPort(t *testing.T) {
	startNode(t, "-p 127.0.0.1::9092")
	const addr = "$(podman port felix 9092)"
	sh(t, execFelixctl+"node advertise "+addr)
	sh(t, "echo hello | kcat -P -t greetings -b "+addr)
	expectOutput(t, "hello", "kcat -C -c 1 -t greetings -b "+addr)
}

func testNotices(t *testing.T) {
	startNode(t, "-v data:/var/lib/redpanda/data:ro -e KAFKA_DEFAULT_REPLICATION_FACTOR=3")
	for _, remedy := range []string{"mount a new volume at /var/lib/felix", "remove any other brokers"} {
		expectOutput(t, remedy, "podman logs felix 2>&1")
		expectOutput(t, remedy, execFelixctl+"cluster status")
	}
}

// exchangeRecords writes from the host and from another container, and reads both records in both places.
func exchangeRecords(t *testing.T, network, internalAddr, hostAddr string) {
	t.Helper()
	inside, outside := onNetwork(network)+"kcat -b "+internalAddr, "kcat -X broker.address.family=v4 -b "+hostAddr
	sh(t, "echo inside | "+inside+" -P -t orders -p 0")
	sh(t, "echo outside | "+outside+" -P -t orders -p 0")
	for _, kcat := range []string{inside, outside} {
		expectOutput(t, "inside\noutside\n", kcat+" -C -t orders -c 2")
	}
}

func testKafkaEnvironments(t *testing.T) {
	sh(t, "podman network create apps")
	for style, c := range map[string]struct{ host, internalPort, hostPort, ignored string }{
		"apache":              {"broker", "19092", "9092", "KAFKA_PROCESS_ROLES"},
		"confluent":           {"broker", "29092", "9092", "KAFKA_JMX_PORT"},
		"confluent-zookeeper": {"kafka", "9092", "29092", "KAFKA_ZOOKEEPER_CONNECT"},
		"bitnami":             {"kafka", "9092", "9094", "KAFKA_CFG_NODE_ID"},
	} {
		t.Run(style, func(t *testing.T) {
			defer removeContainers(t)
			startNode(t, "--read-only --read-only-tmpfs=false --cap-drop=all --env-file=testdata/"+style+".env "+
				"--network=apps --network-alias="+c.host+" -p 127.0.0.1:"+c.hostPort+":"+c.hostPort)
			exchangeRecords(t, "apps", c.host+":"+c.internalPort, "localhost:"+c.hostPort)
			expectOutput(t, "outside", execFelixctl+"consume orders --exit")
			expectOutput(t, "outside", execFelixctl+"sub --protocol native orders --exit")
			expectOutput(t, c.ignored, "podman logs felix 2>&1 | grep 'do not apply'")
		})
	}
}

func testRedpandaRecipe(t *testing.T) {
	service := regexp.MustCompile("(?m)^  redpanda:\n[^`]*").FindString(read(t, "../../docs/guides/docker.md"))
	file := filepath.Join(t.TempDir(), "compose.yml")
	check(t, os.WriteFile(file, []byte("services:\n"+service), 0o644))
	sh(t, "docker-compose -p recipe -f "+file+" up -d")
	awaitHealthy(t, "recipe-redpanda-1")
	exchangeRecords(t, "recipe_default", "redpanda:9092", "127.0.0.1:19092")
	expectOutput(t, "[]", "curl -fsS localhost:18081/subjects")
	expectOutput(t, "[]", onNetwork("recipe_default")+"curl -fsS redpanda:8081/subjects")
	expectOutput(t, `"offset":2`, `curl -fsS localhost:18082/topics/orders -d '{"records": [{"value": 1}]}' `+
		"-H 'Content-Type: application/vnd.kafka.json.v2+json'")
	expectFailure(t, "KAFKA_ADVERTISED_LISTENERS", "podman run felix redpanda start --smp 1")
}

func testDebeziumAddress(t *testing.T) {
	sh(t, "podman network create debezium")
	startNode(t, "--network=debezium --network-alias=kafka -p 127.0.0.1:9092:9092 -e ZOOKEEPER_CONNECT=zookeeper:2181")
	exchangeRecords(t, "debezium", "kafka:9092", "127.0.0.1:9092")
}

func testMessageSize(t *testing.T) {
	startNode(t, "-p 127.0.0.1:9092:9092 -e KAFKA_MESSAGE_MAX_BYTES=3000000")
	const produce = " /dev/zero | " + hostKcat + "-P -t large -X message.max.bytes=9000000"
	sh(t, "head -c 2900000"+produce)
	expectOutput(t, "2900000", hostKcat+"-C -t large -c 1 -f %S")
	expectFailure(t, "Broker: Message size too large", "head -c 3100000"+produce)
}

func testRejectsSecurity(t *testing.T) {
	for _, variables := range []string{
		"KAFKA_LISTENERS=SSL://:9093",
		"KAFKA_CFG_LISTENERS=CLIENT://:9092 -e KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_SSL",
		"KAFKA_AUTHORIZER_CLASS_NAME=com.example.Authorizer",
	} {
		expectFailure(t, productionGuide, "podman run -e "+variables+" felix")
	}
}

func testDevelopmentCompose(t *testing.T) {
	const compose = "docker-compose -f " + deployDir + "compose/dev.yml "
	sh(t, compose+"up -d")
	awaitHealthy(t, "felix-dev-felix-1")
	exchangeRecords(t, "felix-dev_default", "felix:19092", "127.0.0.1:9092")
	expectOutput(t, "orders", compose+"exec -T felix felixctl topic list")
}

func testProductionCompose(t *testing.T) {
	// compose returns the prefix of a command for single.yml, with some keys of the node changed. Podman runs without
	// cgroups here, so it cannot limit memory.
	compose := func(change string) string {
		file := filepath.Join(t.TempDir(), "override.yml")
		check(t, os.WriteFile(file, []byte("services: {felix-1: {mem_limit: !reset null, "+change+"}}"), 0o644))
		return "docker-compose -f " + deployDir + "compose/single.yml -f " + file + " "
	}
	unmounted := compose(`volumes: !override ["data-1:/var/lib/felix"]`)
	expectFailure(t, "/etc/felix/felix.yml", unmounted+"run --rm -T --no-deps felix-1")

	// Through Podman's API, the subpath of a volume has no effect. TestComposeSingleNode covers that mount.
	secured := compose(`volumes: ["config:/etc/felix:ro"], command: [serve, --config=/etc/felix/felix-1/felix.yml], ` +
		`environment: {KAFKA_LISTENERS: "PLAINTEXT://:9092"}`)
	sh(t, secured+"up -d")
	awaitHealthy(t, "felix-single-felix-1-1")
	expectOutput(t, "ignoring KAFKA_LISTENERS", secured+"logs felix-1")
	expectOutput(t, "  healthy", secured+"run -T felixctl cluster status")
	if volumes := strings.Fields(sh(t, "podman volume ls -q")); len(volumes) != 2 {
		t.Errorf("got the volumes %q, want only those for the configuration and the data", volumes)
	}
	sh(t, secured+"stop")
	expectFailure(t, "outside development mode", "podman run -v felix-single_data-1:/var/lib/felix felix")
}

func TestWorkflowsAreValid(t *testing.T) { run(t, "sh", "-c", "cd ../.. && actionlint") }
