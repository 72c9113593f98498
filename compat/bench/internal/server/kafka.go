package server

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/felixlog/felix/compat/harness"
)

// FetchKafka downloads Kafka's jars with Maven if the default cache is empty.
func (in *Installation) FetchKafka(ctx context.Context) error {
	dir := harness.KafkaJars()
	if jars, _ := filepath.Glob(filepath.Join(dir, "kafka-tools-*.jar")); len(jars) > 0 || os.Getenv("KAFKA_JARS") != "" {
		return nil
	}
	cmd := exec.CommandContext(ctx, "mvn", "-q", "-B", "-f", filepath.Join(in.CompatDir, "harness", "pom.xml"),
		"dependency:copy-dependencies", "-DoutputDirectory="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("fetch Kafka's jars: %w: %s", err, out)
	}
	return nil
}

// KafkaTuning returns the settings of every Kafka broker. They free disk space promptly, let the kernel size the socket
// buffers as it does for Felix, and select the cipher that Felix uses.
func KafkaTuning() map[string]string {
	return map[string]string{
		"log.segment.delete.delay.ms": "100", "log.initial.task.delay.ms": "100",
		"socket.send.buffer.bytes": "-1", "socket.receive.buffer.bytes": "-1",
		"ssl.cipher.suites": "TLS_AES_128_GCM_SHA256",
	}
}

// kafkaArgs writes the broker's configuration, formats its data directory and returns its command line.
func (in *Installation) kafkaArgs(ctx context.Context, s *Server, cfg Config, controller string) ([]string, error) {
	if err := in.FetchKafka(ctx); err != nil {
		return nil, err
	}
	settings, listeners := KafkaTuning(), "PLAINTEXT://"+s.Addr+",CONTROLLER://"+controller
	if !cfg.DefaultRetention {
		settings["log.retention.check.interval.ms"] = "1000"
	}
	if s.TLSAddr != "" {
		listeners += ",SASL_SSL://" + s.TLSAddr
		settings["ssl.keystore.type"], settings["ssl.keystore.location"] = "PEM", in.TLS.keystore()
		settings["sasl.enabled.mechanisms"] = "PLAIN"
		settings["listener.name.sasl_ssl.plain.sasl.jaas.config"] = fmt.Sprintf(
			"org.apache.kafka.common.security.plain.PlainLoginModule required user_%s=%q;", User, Password,
		)
	}
	maps.Copy(settings, map[string]string{
		"controller.quorum.voters": "1@" + controller, "listeners": listeners, "advertised.listeners": listeners,
		"listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL",
		"log.dirs":                       s.DataDir,
	})
	props := filepath.Clean(s.DataDir) + ".properties"
	if err := harness.WriteKafkaProperties(props, settings); err != nil {
		return nil, err
	}
	return harness.KafkaArgv(props), in.formatKafka(ctx, s.DataDir, props)
}

// formatKafka formats dataDir if necessary. The storage tool takes over a second, so it runs only once and later
// directories are copies of its output.
func (in *Installation) formatKafka(ctx context.Context, dataDir, props string) error {
	if _, err := os.Stat(filepath.Join(dataDir, "meta.properties")); err == nil {
		return nil
	}
	template := filepath.Join(in.WorkDir, "kafka-formatted")
	if _, err := os.Stat(template); err == nil {
		return os.CopyFS(dataDir, os.DirFS(template))
	}
	if err := harness.FormatKafka(ctx, props); err != nil {
		return err
	}
	return os.CopyFS(template, os.DirFS(dataDir))
}
