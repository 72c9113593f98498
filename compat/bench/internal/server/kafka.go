package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/felixlog/felix/compat/harness"
)

// FindKafka returns the directory of Kafka's jars, and downloads them with Maven if the default cache is empty.
func FindKafka(ctx context.Context, compatDir string) (string, error) {
	dir := harness.KafkaJars()
	if jars, _ := filepath.Glob(filepath.Join(dir, "kafka-tools-*.jar")); len(jars) > 0 || os.Getenv("KAFKA_JARS") != "" {
		return dir, nil
	}
	cmd := exec.CommandContext(ctx, "mvn", "-q", "-B", "-f", filepath.Join(compatDir, "harness", "pom.xml"),
		"dependency:copy-dependencies", "-DoutputDirectory="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("fetch Kafka's jars: %w: %s", err, out)
	}
	return dir, nil
}

// kafkaArgs writes the broker's configuration, formats its data directory and returns its command line.
func (in *Installation) kafkaArgs(ctx context.Context, cfg Config, port int) ([]string, error) {
	if in.KafkaLibs == "" {
		return nil, errors.New("no Kafka jars")
	}
	controllerPort, err := harness.FreePort()
	if err != nil {
		return nil, err
	}
	props := filepath.Clean(cfg.DataDir) + ".properties"
	listeners := fmt.Sprintf("PLAINTEXT://127.0.0.1:%d,CONTROLLER://127.0.0.1:%d", port, controllerPort)
	err = harness.WriteKafkaProperties(props, map[string]string{
		"controller.quorum.voters":        fmt.Sprintf("1@127.0.0.1:%d", controllerPort),
		"listeners":                       listeners,
		"advertised.listeners":            listeners,
		"listener.security.protocol.map":  "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
		"log.dirs":                        cfg.DataDir,
		"log.retention.check.interval.ms": "5000",
		"log.segment.delete.delay.ms":     "1000",
	})
	if err != nil {
		return nil, err
	}
	return harness.KafkaArgv(props), in.formatKafka(ctx, cfg.DataDir, props)
}

// formatKafka formats dataDir if necessary. The storage tool takes over a second, so it runs only once and later
// directories are copies of its output.
func (in *Installation) formatKafka(ctx context.Context, dataDir, props string) error {
	if _, err := os.Stat(filepath.Join(dataDir, "meta.properties")); err == nil {
		return nil
	}
	template := filepath.Join(in.LogDir, "kafka-formatted")
	if _, err := os.Stat(template); err == nil {
		return os.CopyFS(dataDir, os.DirFS(template))
	}
	if err := harness.FormatKafka(ctx, props); err != nil {
		return err
	}
	return os.CopyFS(template, os.DirFS(dataDir))
}
