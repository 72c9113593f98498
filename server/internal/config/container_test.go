package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/internal/config/kafkaimage"
)

// loadInImage loads space-separated variables as the container image would, with dir as its configuration directory.
func loadInImage(dir, variables string) (*Loaded, error) {
	return Load(Sources{Environ: append(strings.Fields(variables), imageEnv+"="+dir)})
}

func TestOpenModeFollowsKafkaListeners(t *testing.T) {
	host, _ := os.Hostname()
	for variables, want := range map[string]string{
		"": "PLAINTEXT :9092 127.0.0.1:9092",
		"KAFKA_ADVERTISED_HOST_NAME=kafka KAFKA_DEFAULT_REPLICATION_FACTOR=3": "PLAINTEXT :9092 kafka:9092",
		"KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:29092,host://localhost:9092 " +
			"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=HOST:PLAINTEXT,SSL:SSL": "PLAINTEXT :29092 kafka:29092 HOST :9092 localhost:9092",
		"KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CTL://:9093 KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CTL": "PLAINTEXT :9092 " +
			host + ":9092",
	} {
		l, err := loadInImage(t.TempDir(), variables)
		if err != nil || !l.Config.Open || !l.Config.Development || l.Config.APIListen != "0.0.0.0:8443" {
			t.Fatalf("%s: got %+v, %v", variables, l, err)
		}
		var got []string
		for _, k := range l.Config.Kafka.Listeners() {
			if k.Name != kafkaimage.ToolsListener {
				got = append(got, k.Name, k.Listen, k.Advertise)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", variables, got, want)
		}
	}
}

func TestOpenModeAppliesBrokerConfigs(t *testing.T) {
	l, err := loadInImage(t.TempDir(), "KAFKA_NUM_PARTITIONS=3 KAFKA_CFG_MESSAGE_MAX_BYTES=5000000 "+
		"KAFKA_LOG_RETENTION_HOURS=2 KAFKA_LOG_RETENTION_CHECK_INTERVAL_MS=1500 KAFKA_AUTO_CREATE_TOPICS_ENABLE=False "+
		"KAFKA_LOG_RETENTION_BYTES=1 FELIX_DURABLE_RETENTION_BYTES=9 KAFKA_HEAP_OPTS=secret KAFKA_NODE_ID=1")
	if err != nil {
		t.Fatal(err)
	}
	c, topic := &l.Config, l.Config.TopicDefaults()
	if c.Kafka.DefaultPartitions != 3 || c.Kafka.AutoCreateTopics || c.Storage.RetentionInterval != 2*time.Second ||
		topic.MaxMessageBytes != 5_000_000 || topic.RetentionMs != 7_200_000 || topic.RetentionBytes != 9 {
		t.Errorf("got %+v with %+v", c, topic)
	}
	if len(l.Warnings) != 2 || !strings.HasSuffix(l.Warnings[1], ": KAFKA_HEAP_OPTS, KAFKA_NODE_ID") {
		t.Errorf("got warnings %q", l.Warnings)
	}
	for _, key := range kafkaimage.Equivalents {
		if !slices.ContainsFunc(settings(), func(s setting) bool { return s.Key == key }) {
			t.Errorf("%s is not a setting", key)
		}
	}
}

func TestOpenModeAcceptsNoMinimumSessionTimeout(t *testing.T) {
	l, err := loadInImage(t.TempDir(), "KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS=0")
	if err != nil || l.Config.Groups.MinSessionTimeout != time.Millisecond {
		t.Errorf("got %v, or a minimum other than 1ms", err)
	}
}

func TestOpenModeAcceptsKafkasLargestLimits(t *testing.T) {
	l, err := loadInImage(t.TempDir(), "FELIX_MEMORY_BUDGET_BYTES=64Mi KAFKA_SOCKET_REQUEST_MAX_BYTES=2147483647 "+
		"KAFKA_MESSAGE_MAX_BYTES=2147483647 KAFKA_MAX_CONNECTIONS=2147483647 KAFKA_MAX_CONNECTIONS_PER_IP=2147483647 "+
		"KAFKA_GROUP_MAX_SIZE=2147483647 KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807 KAFKA_LOG_RETENTION_MS=-1 "+
		"KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS=100")
	if err != nil || l.Config.Kafka.MaxRequestBytes != 32<<20 {
		t.Errorf("got %+v, %v", l, err)
	}
}

func TestOpenModeRejectsSecurityAndBadValues(t *testing.T) {
	for variables, want := range map[string]string{
		"KAFKA_LISTENERS=PLAINTEXT://:9092,SSL://:9093":                                       kafkaimage.ProductionGuide,
		"KAFKA_ADVERTISED_LISTENERS=sasl_ssl://k:9092":                                        kafkaimage.ProductionGuide,
		"KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SASL_SSL":                         kafkaimage.ProductionGuide,
		"KAFKA_LISTENERS=PLAINTEXT://:9092,SSL://:9093 KAFKA_CONTROLLER_LISTENER_NAMES=SSL":   kafkaimage.ProductionGuide,
		"KAFKA_CFG_AUTHORIZER_CLASS_NAME=StandardAuthorizer":                                  kafkaimage.ProductionGuide,
		"KAFKA_LISTENERS=SSL://:9092 KAFKA_CFG_LISTENERS=PLAINTEXT://:9092":                   "different values",
		"KAFKA_LISTENERS=PLAINTEXT://:9092 KAFKA_ADVERTISED_LISTENERS=OTHER://localhost:9093": "lacks",
		"KAFKA_LISTENERS=SECURE://:9092":                                                      "has no protocol",
		"KAFKA_LISTENERS=9092":                                                                "KAFKA_LISTENERS",
		"KAFKA_MESSAGE_MAX_BYTES=big":                                                         "KAFKA_MESSAGE_MAX_BYTES",
		"FELIX_KAFKA_ADVERTISE_ADDR=kafka:9092":                                               "no listener",
		"KAFKA_NUM_PARTITIONS=0":                                                              "KAFKA_NUM_PARTITIONS",
	} {
		if _, err := loadInImage(t.TempDir(), variables); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", variables, err, want)
		}
	}
}

func TestOpenModeRejectsUnknownVariablesAndEmptyPaths(t *testing.T) {
	for _, variable := range []string{
		"FELIX_CONFIG_FILE=/felix.yml", "FELIX_KAFKA_SASL_USERS=a:b", "FELIX_CONFIG=", "FELIX_BROKER_CONFIG=",
		"FELIX_PORT=9092", "FELIX_ENV_FILE=/felix.env", "FELIX_CONFIG_NAME=/etc/felix.yml",
	} {
		name, _, _ := strings.Cut(variable, "=")
		if _, err := loadInImage(t.TempDir(), variable); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: got %v", variable, err)
		}
	}
	_, err := Load(Sources{ConfigFlagGiven: true, Environ: []string{imageEnv + "=" + t.TempDir()}})
	if err == nil || !strings.Contains(err.Error(), "--config has an empty path") {
		t.Errorf("got %v for an empty flag", err)
	}
}

func TestOpenModeRejectsEmptyAccessSettings(t *testing.T) {
	testutil.SlowWithRace(t)
	dir, table := t.TempDir(), settings()
	names := []string{
		"FELIX_KAFKA_SASL_PLAIN_USERS_FILE", "KAFKA_LISTENERS", "KAFKA_ADVERTISED_LISTENERS",
		"KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "KAFKA_AUTHORIZER_CLASS_NAME",
	}
	for _, s := range table {
		// An invalid value gives no result, so ask the rule itself.
		env := map[string]string{s.Env: "192.0.2.1:1", imageEnv: dir}
		if devModeDisabledBy(table, Sources{}, env, nil, "") == "" && !sharesDevDir(table, Sources{}, env, nil) {
			if l, err := loadInImage(dir, s.Env+"="); err != nil || !l.Config.Open {
				t.Errorf("an empty %s is not ignored: %v", s.Env, err)
			}
			continue
		}
		names = append(names, s.variables()...)
		if s.Flag != "" {
			l, err := Load(Sources{Flags: map[string]string{s.Flag: ""}, Environ: []string{imageEnv + "=" + dir}})
			if err == nil && l.Config.Open {
				t.Errorf("the node is open with an empty --%s", s.Flag)
			}
		}
	}
	for _, name := range names {
		if _, err := loadInImage(dir, name+"="); err == nil || !strings.Contains(err.Error(), name+" is empty") {
			t.Errorf("%s: got %v", name, err)
		}
		if _, err := loadInImage("", name+"="); err != nil {
			t.Errorf("%s outside the image: %v", name, err)
		}
	}
}

func TestOpenModeIgnoresVariablesOfClientsAndLinks(t *testing.T) {
	l, err := loadInImage(t.TempDir(), `FELIX_BROKERS=felix:5000 FELIX_TRANSPORT=tcp
		FELIX_SERVICE_HOST=10.0.0.1 FELIX_SERVICE_PORT=9092 FELIX_SERVICE_PORT_KAFKA_TLS=9093
		FELIX_PORT=tcp://10.0.0.1:9092
		FELIX_PORT_5000_UDP=udp://10.0.0.1:5000 FELIX_PORT_9092_TCP_ADDR=10.0.0.1 FELIX_ADMIN_SERVICE_HOST=10.0.0.2
		FELIX_NAME=/app/felix FELIX_ENV_HOME=/root FELIX_NODE_1_NAME=/app/felix-node-1 FELIX_NODE_1_ENV_A=b`)
	if err != nil || !l.Config.Open || len(l.Warnings) != 1 {
		t.Errorf("got %+v, %v", l, err)
	}
}

func TestOpenModeRejectsMountedServerProperties(t *testing.T) {
	_, err := Load(Sources{Environ: []string{imageEnv + "=" + t.TempDir()}, ReadFile: func(path string) ([]byte, error) {
		if path == kafkaimage.ConfigFiles[0] {
			return nil, nil
		}
		return noFile(path)
	}})
	if err == nil || !strings.Contains(err.Error(), kafkaimage.ConfigFiles[0]) {
		t.Errorf("got %v", err)
	}
}

func TestConfiguredImageIsNotOpen(t *testing.T) {
	dirWith := func(name string) string {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	if _, err := loadInImage(dirWith("ca.pem"), ""); err == nil {
		t.Error("a mount without felix.yml was accepted")
	}
	empty, mounted := t.TempDir(), dirWith("felix.yml")
	for _, c := range [][2]string{
		{"", ""},
		{mounted, ""},
		{empty, "FELIX_CONFIG=" + mounted + "/felix.yml"},
		{empty, "FELIX_NODE_ID=n"},
		{empty, "FELIX_TLS_CRET=typo"},
		{empty, "FELIX_DEVELOPMENT_DIR=shared"},
	} {
		l, err := loadInImage(c[0], c[1]+" KAFKA_LISTENERS=SSL://:1 KAFKA_ADVERTISED_LISTENERS=x KAFKA_NUM_PARTITIONS=3")
		if l == nil {
			t.Fatal(c, err)
		}
		if l.Config.Open || l.Config.Kafka.DefaultPartitions != 1 ||
			strings.Count(strings.Join(l.Warnings, "\n"), "ignoring KAFKA_") != 1 {
			t.Errorf("%q: open is %v, with warnings %q", c, l.Config.Open, l.Warnings)
		}
	}
}

func FuzzKafkaListenerVariables(f *testing.F) {
	f.Add("A://:1,C://h:2", "A://h:1", "A:PLAINTEXT,C:SSL")
	f.Fuzz(func(t *testing.T, listeners, advertised, protocols string) {
		o, err := kafkaimage.Read([]string{
			"KAFKA_LISTENERS=" + listeners, "KAFKA_ADVERTISED_LISTENERS=" + advertised,
			"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=" + protocols,
		}, os.ReadFile)
		if err == nil && o.Settings["kafka.advertised_listeners"].Text == "" {
			t.Error("accepted without a listener")
		}
	})
}

func TestKafkaEquivalentsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/server-properties.md")
	if err != nil {
		t.Fatal(err)
	}
	for config, setting := range kafkaimage.Equivalents {
		if row := "| `" + config + "` | `" + setting + "`"; !strings.Contains(string(page), row) {
			t.Errorf("the page lacks the row %s |", row)
		}
	}
}
