package config

import (
	"cmp"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/server/internal/config/kafkaimage"
)

func TestOpenModeParsesTopicsToCreate(t *testing.T) {
	want := []kafkaimage.InitialTopic{{Name: "a", Partitions: 3}, {Name: "b.c", Partitions: 1, CleanupPolicy: "compact"}}
	for _, environ := range [][]string{
		{"KAFKA_CREATE_TOPICS=a:3:1, b.c:1:3:compact,"},
		{"KAFKA_CREATE_TOPICS=a:3:1\nb.c:1:3:compact\n", `KAFKA_CREATE_TOPICS_SEPARATOR=$'\n'`},
		{"KAFKA_CREATE_TOPICS=a:3:1 b.c:1:3:compact", "KAFKA_CREATE_TOPICS_SEPARATOR= "},
	} {
		l, err := Load(Sources{Environ: append(environ, imageEnv+"="+t.TempDir())})
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(l.Config.InitialTopics, want) || !strings.Contains(strings.Join(l.Warnings, ""), "one replica") {
			t.Errorf("%q: got %v and the warnings %q", environ, l.Config.InitialTopics, l.Warnings)
		}
	}
}

func TestOpenModeNamesTheVariableThatItRejects(t *testing.T) {
	for _, variable := range []string{
		"KAFKA_CREATE_TOPICS=orders", "KAFKA_CREATE_TOPICS=orders:0:1", "KAFKA_CREATE_TOPICS=a/b:1:1",
		"KAFKA_CREATE_TOPICS=a:99999999999:1", "HOSTNAME_COMMAND=hostname",
		"KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://_{HOSTNAME_COMMAND}:9092", "KAFKA_ADVERTISED_HOST_NAME=$(hostname)",
		"KAFKA_ADVERTISED_HOST_NAME=a/b", "KAFKA_ADVERTISED_PORT=x", "KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://a:0",
		"KAFKA_GROUP_SHARE_DELIVERY_COUNT_LIMIT=-1",
	} {
		name, _, _ := strings.Cut(variable, "=")
		if _, err := loadInImage(t.TempDir(), variable); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: got %v", variable, err)
		}
	}
	if _, err := loadInImage(t.TempDir(), "KAFKA_JMX_OPTS=-Dhost=$(hostname)"); err != nil {
		t.Errorf("a variable that has no effect was rejected: %v", err)
	}
}

func TestBitnamiWithoutListenersAdvertisesTheContainer(t *testing.T) {
	host, _ := os.Hostname()
	l, err := loadInImage(t.TempDir(), "ALLOW_PLAINTEXT_LISTENER=yes")
	if err != nil || l.Config.Kafka.Listeners()[0].Advertise != host+":9092" {
		t.Errorf("got %+v, %v", l, err)
	}
}

func TestOpenModeAdvertisesLikeDebeziumsImage(t *testing.T) {
	own := cmp.Or(kafkaimage.ContainerIP(), "127.0.0.1") + ":9092"
	for _, c := range []struct{ variables, want string }{
		{"ZOOKEEPER_CONNECT=z:2181", own},
		{"NODE_ROLE=combined", own},
		{"ZOOKEEPER_CONNECT=z:2181 ADVERTISED_HOST_NAME=a ADVERTISED_PORT=19092", "a:19092"},
		{"ADVERTISED_HOST_NAME=a KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://b:9092", "b:9092"},
		{"NODE_ROLE=combined KAFKA_LISTENERS=PLAINTEXT://b:9092,CONTROLLER://b:9093", "b:9092"},
	} {
		l, err := loadInImage(t.TempDir(), c.variables)
		if err != nil {
			t.Fatalf("%s: %v", c.variables, err)
		}
		if got := l.Config.Kafka.Listeners()[0].Advertise; got != c.want {
			t.Errorf("%s: got %s, want %s", c.variables, got, c.want)
		}
	}
}

func TestOpenModeAcceptsTheLargestValueOfEveryTime(t *testing.T) {
	keys := []string{
		"log.retention.hours", "log.retention.minutes", "log.roll.hours", "log.roll.ms", "log.retention.ms",
		"log.flush.interval.ms", "log.cleaner.delete.retention.ms", "log.cleaner.min.compaction.lag.ms",
		"log.segment.delete.delay.ms", "log.message.timestamp.after.max.ms",
	}
	for key := range kafkaimage.Equivalents {
		isMinimum := key == "group.min.session.timeout.ms" // must not exceed the maximum
		if !isMinimum && (strings.HasSuffix(key, ".ms") || strings.HasSuffix(key, ".minutes")) {
			keys = append(keys, key)
		}
	}
	for _, key := range keys {
		values := []string{"2147483647"}
		if strings.HasSuffix(key, ".ms") {
			values = append(values, "9223372036854775807")
		}
		for _, value := range values {
			variable := "KAFKA_" + strings.ToUpper(strings.ReplaceAll(key, ".", "_")) + "=" + value
			if _, err := loadInImage(t.TempDir(), variable); err != nil {
				t.Errorf("%s: %v", variable, err)
			}
		}
	}
}

func TestVariablesThatImplyFurtherBrokersAreReported(t *testing.T) {
	for variable, want := range map[string]bool{
		"KAFKA_DEFAULT_REPLICATION_FACTOR=3": true, "KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR=2": true,
		"KAFKA_MIN_INSYNC_REPLICAS=2": true, "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR=2": true,
		"KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1": true, "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:1,b:1": true,
		"KAFKA_CREATE_TOPICS=a:1:2": true, "KAFKA_DEFAULT_REPLICATION_FACTOR=1": false, "KAFKA_NUM_PARTITIONS=3": false,
		"KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1": false,
	} {
		l, err := loadInImage(t.TempDir(), variable)
		if err != nil {
			t.Fatal(err)
		}
		name, _, _ := strings.Cut(variable, "=")
		if got := l.Config.NoCluster; want != (strings.Contains(got, name) && slices.Contains(l.Warnings, got)) {
			t.Errorf("%s: got %q", variable, got)
		}
	}
}

func TestOnlyAConflictThatMattersStopsTheStart(t *testing.T) {
	for name, matters := range map[string]bool{
		"OFFSETS_TOPIC_REPLICATION_FACTOR": false, "NODE_ID": false, "NUM_PARTITIONS": true, "LOG_RETENTION_HOURS": true,
		"SUPER_USERS": true,
	} {
		_, err := loadInImage(t.TempDir(), "KAFKA_"+name+"=1 KAFKA_CFG_"+name+"=3")
		if matters != (err != nil) || matters && !strings.Contains(err.Error(), "different values") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
