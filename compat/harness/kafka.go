package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// kafkaVersion must match the version in pom.xml.
const kafkaVersion = "4.4.0"

// kafkaServer runs one KRaft node of Apache Kafka.
type kafkaServer struct {
	localServer
	ports     []int // plaintext, SASL, TLS, controller, proxied
	formatted bool  // the storage directory has been formatted
}

// NewKafka returns a Server that runs Apache Kafka. It does not start it.
func NewKafka(o Options) (Server, error) {
	if found, _ := filepath.Glob(filepath.Join(KafkaJars(), "kafka-clients-*.jar")); len(found) == 0 {
		return nil, fmt.Errorf("no Kafka jars in %s: run compat/install.sh, or set KAFKA_JARS", KafkaJars())
	}
	ports, err := FreePorts(5)
	if err != nil {
		return nil, err
	}
	k := &kafkaServer{ports: ports}
	return k, k.init(Kafka, o)
}

// KafkaJars returns the directory that holds the jars of Kafka's broker and tools.
func KafkaJars() string {
	if d := os.Getenv("KAFKA_JARS"); d != "" {
		return d
	}
	return filepath.Join(ModuleDir(), ".cache", "kafka-"+kafkaVersion, "lib")
}

func (k *kafkaServer) Addr() string { return k.addr(0) }

func (k *kafkaServer) ListenerAddr(name string) string {
	return map[string]string{"controller": k.addr(3), "proxied": k.addr(4)}[name]
}

func (k *kafkaServer) addr(i int) string {
	return fmt.Sprintf("%s:%d", cmp.Or(k.o.KafkaHost, "127.0.0.1"), k.ports[i])
}

func (k *kafkaServer) SecureAddr(_ context.Context, s Security) (string, error) {
	if s == Development {
		return "", ErrRemote
	}
	return k.addr(int(s)), nil
}

func (k *kafkaServer) Start(ctx context.Context) error {
	properties := filepath.Join(k.dir, "server.properties")
	if !k.formatted {
		if err := k.format(ctx, properties); err != nil {
			return err
		}
		k.formatted = true
	}
	return k.launch(ctx, KafkaArgv(properties), nil, func() bool { return servesKafka(k.Addr()) })
}

// KafkaArgv returns the command line of a broker with Kafka's recommended GC settings and a 1 GiB heap.
func KafkaArgv(properties string) []string {
	return []string{
		"java", "-Xms1g", "-Xmx1g", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
		"-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true",
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", KafkaJars() + "/*", "kafka.Kafka", properties,
	}
}

// format writes the broker's configuration and formats its storage directory.
func (k *kafkaServer) format(ctx context.Context, properties string) error {
	keystore := filepath.Join(k.dir, "keystore.pem")
	cert := k.ca.Server()
	pem := slices.Concat(cert.KeyPEM, cert.CertPEM)
	err := errors.Join(os.WriteFile(keystore, pem, 0o600),
		WriteKafkaProperties(properties, k.properties(keystore)))
	if err != nil {
		return err
	}
	return FormatKafka(ctx, properties, "--standalone")
}

// FormatKafka formats the storage directory named in a properties file. It passes flags to Kafka's storage tool.
func FormatKafka(ctx context.Context, properties string, flags ...string) error {
	cmd := exec.CommandContext(ctx, "java", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp", KafkaJars()+"/*", "kafka.tools.StorageTool", "format", "-t", "AAAAAAAAAAAAAAAAAAAAAQ", "-c", properties)
	cmd.Args = append(cmd.Args, flags...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("kafka storage format: %w\n%s", err, out)
	}
	return nil
}

// properties returns the broker settings for tests. Retention and compaction run frequently. The authorizer is
// enabled: the anonymous user is a superuser, and PLAIN users need ACLs.
func (k *kafkaServer) properties(keystore string) map[string]string {
	var jaas strings.Builder
	jaas.WriteString(`org.apache.kafka.common.security.plain.PlainLoginModule required`)
	for user, password := range k.o.Users {
		fmt.Fprintf(&jaas, ` user_%s="%s"`, user, password)
	}
	jaas.WriteString(";")
	listeners := fmt.Sprintf("PLAINTEXT://%s,SASL_PLAINTEXT://%s,SSL://%s", k.addr(0), k.addr(1), k.addr(2))
	lines := map[string]string{
		"controller.quorum.bootstrap.servers":                 k.addr(3),
		"listeners":                                           listeners + ",CONTROLLER://" + k.addr(3),
		"advertised.listeners":                                listeners + ",CONTROLLER://" + k.addr(3),
		"inter.broker.listener.name":                          "PLAINTEXT",
		"listener.security.protocol.map":                      "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,SSL:SSL",
		"sasl.enabled.mechanisms":                             "PLAIN",
		"ssl.keystore.type":                                   "PEM",
		"ssl.keystore.location":                               keystore,
		"log.dirs":                                            k.DataDir(),
		"offsets.topic.num.partitions":                        "4",
		"transaction.state.log.num.partitions":                "4",
		"share.coordinator.state.topic.num.partitions":        "4",
		"group.share.min.record.lock.duration.ms":             "1000",
		"authorizer.class.name":                               "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":                                         "User:ANONYMOUS",
		"log.cleaner.backoff.ms":                              "200",
		"log.retention.check.interval.ms":                     "500",
		"log.initial.task.delay.ms":                           "500",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config": jaas.String(),
	}
	if k.o.KafkaProxy != "" {
		lines["listeners"] += ",PROXIED://" + k.addr(4)
		lines["advertised.listeners"] += ",PROXIED://" + k.o.KafkaProxy
		lines["listener.security.protocol.map"] += ",PROXIED:PLAINTEXT"
	}
	maps.Copy(lines, k.o.KafkaProperties)
	return lines
}

// WriteKafkaProperties writes the configuration of a single KRaft node to path. The caller's settings take precedence
// and must include the listeners, the controller quorum and log.dirs.
func WriteKafkaProperties(path string, settings map[string]string) error {
	lines := map[string]string{
		"process.roles":                                    "broker,controller",
		"node.id":                                          "1",
		"controller.listener.names":                        "CONTROLLER",
		"num.network.threads":                              "2",
		"num.io.threads":                                   "4",
		"offsets.topic.replication.factor":                 "1",
		"group.consumer.min.heartbeat.interval.ms":         "100",
		"group.initial.rebalance.delay.ms":                 "0",
		"transaction.state.log.min.isr":                    "1",
		"share.coordinator.state.topic.min.isr":            "1",
		"transaction.state.log.replication.factor":         "1",
		"share.coordinator.state.topic.replication.factor": "1",
	}
	maps.Copy(lines, settings)
	out := make([]string, 0, len(lines))
	for name, value := range lines {
		out = append(out, name+"="+value+"\n")
	}
	slices.Sort(out)
	return os.WriteFile(path, []byte(strings.Join(out, "")), 0o600)
}

func (k *kafkaServer) Restart(ctx context.Context) error {
	if err := k.shutdown(); err != nil {
		return err
	}
	return k.Start(ctx)
}
