package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/server/internal/config/kafkaimage"
)

// Open mode is development mode on all interfaces, configured by the variables of Kafka's images. It applies only in
// the container image, and only if nothing suggests that the node is meant to be secured. See docs/guides/docker.md.
const (
	// imageEnv is set by the container image. It names the directory on which a configuration is mounted.
	imageEnv = "FELIX_IMAGE_CONFIG_DIR"
)

// InImage reports whether environ is that of the container image.
func InImage(environ []string) bool {
	return slices.ContainsFunc(environ, func(v string) bool { return strings.HasPrefix(v, imageEnv+"=") })
}

// mountedConfig returns the configuration file in the image's directory, or "" if that directory is empty. Any entry
// counts, so that a wrong or partial mount is an error and does not open the node.
func mountedConfig(dir string) string {
	if entries, err := os.ReadDir(dir); len(entries) == 0 && (err == nil || errors.Is(err, fs.ErrNotExist)) {
		return ""
	}
	return filepath.Join(dir, "felix.yml")
}

// checkOpenIntended returns an error if a node that would be open was given something that it cannot use. That may be
// an attempt to secure it, and a warning in the log of a healthy container is easily missed.
func checkOpenIntended(src Sources, env map[string]string, table []setting) error {
	causes := unknownVariableWarnings(env, table)
	// An empty value usually comes from a shell or template variable that was not set.
	if src.ConfigFlagGiven {
		causes = append(causes, "--config has an empty path")
	}
	for _, name := range []string{FileEnv, legacyFileEnv} {
		if _, given := env[name]; given {
			causes = append(causes, name+" has an empty path")
		}
	}
	for _, name := range emptyAccessSettings(src, env, table) {
		causes = append(causes, name+" is empty")
	}
	if len(causes) == 0 {
		return nil
	}
	return fmt.Errorf("%s; the container would run without authentication: correct or remove that, or see %s",
		strings.Join(causes, "; "), kafkaimage.ProductionGuide)
}

// emptyAccessSettings returns the empty flags and variables that could have prevented open mode with a value.
func emptyAccessSettings(src Sources, env map[string]string, table []setting) (names []string) {
	for _, s := range table {
		if !s.DisablesDevMode && !s.isClientAddress() && s.Key != developmentDirKey {
			continue
		}
		if value, given := src.Flags[s.Flag]; given && value == "" {
			names = append(names, "--"+s.Flag)
		}
		for _, name := range s.variables() {
			if value, given := env[name]; given && value == "" {
				names = append(names, name)
			}
		}
	}
	return append(names, kafkaimage.EmptySecurityVariables(src.Environ)...)
}

// topicDefaultSettings maps topic configs to the settings that hold their defaults.
var topicDefaultSettings = map[string]string{
	"preallocate": "storage.preallocate", "retention.bytes": "storage.retention_bytes",
	"retention.ms": "storage.retention_seconds", "segment.bytes": "storage.segment_bytes",
}

// limitOpenDefault returns v's text, or the setting's maximum if that is lower. Compose files often give Kafka its
// largest number to turn a limit off.
func limitOpenDefault(o *kafkaimage.Defaults, s setting, v kafkaimage.SourcedValue) string {
	outside, ok := errors.AsType[*rangeError](s.bind(new(Config)).set(v.Text))
	if !ok || outside.value < outside.high {
		return v.Text
	}
	o.Warnings = append(o.Warnings, fmt.Sprintf("%s is lowered to the maximum of %s, which is %d",
		strings.TrimPrefix(v.Origin, "environment "), s.Key, outside.high))
	return strconv.FormatInt(outside.high, 10)
}

// checkImage reports the mistakes after which the image would be healthy but not what its user expects.
func (l *Loaded) checkImage(readFile func(string) ([]byte, error)) error {
	switch c := &l.Config; {
	case c.Open:
		for _, path := range kafkaimage.ConfigFiles {
			if _, err := readFile(path); !errors.Is(err, fs.ErrNotExist) { // it may enable TLS or SASL
				return fmt.Errorf("%s would be ignored: remove its mount and use KAFKA_ variables, or see %s", path,
					kafkaimage.ProductionGuide)
			}
		}
	case c.Development:
		l.Warnings = append(l.Warnings, "the published ports will not work, because a development node with a "+
			"configuration listens only on the container's loopback: use variables instead, or see "+kafkaimage.ProductionGuide)
	case !c.Cluster.Enabled() && len(c.Kafka.Listeners()) == 0 && c.NativeListen+c.APIListen == "":
		return fmt.Errorf("the node has no listener for clients%s: remove that setting and use "+
			"KAFKA_ADVERTISED_LISTENERS, or see %s", l.devModeHint(), kafkaimage.ProductionGuide)
	}
	return nil
}

// applyOpenDefaults stores the topic defaults and the warnings in l, which must have all its settings.
func (l *Loaded) applyOpenDefaults(o *kafkaimage.Defaults) (err error) {
	c := &l.Config
	if c.TopicOverrides, err = kafkaconfig.DefaultsAsOverrides(o.TopicDefaults); err != nil {
		return err
	}
	for name, setting := range topicDefaultSettings {
		if l.Origins[setting] != "default" {
			delete(c.TopicOverrides, name)
		}
	}
	defaults, err := c.topicDefaults()
	if err != nil {
		return fmt.Errorf("KAFKA_ variables: %w", err)
	}
	c.Container = o.Security()
	var anonymous []string
	for _, listener := range c.Kafka.Listeners() {
		if listener.Anonymous {
			anonymous = append(anonymous, listener.Name)
		}
	}
	l.Warnings = append(l.Warnings, c.Container.Warnings(anonymous)...)
	l.Warnings = append(l.Warnings, o.Warnings...)
	c.InitialTopics = o.Topics
	dir, unused := o.ChooseDataDir(c.DataDir)
	if dir != c.DataDir {
		c.ImageDevDir = c.LocalDevDir() // the guides copy the credentials from there
	}
	if c.DataDir, c.UnusedVolume = dir, unused; unused != "" {
		l.Warnings = append(l.Warnings, c.UnusedVolume)
	}
	if o.FurtherBrokers != nil {
		c.NoCluster = "development containers do not form a cluster, and every topic has one replica, despite " +
			strings.Join(o.FurtherBrokers, ", ") + ": remove any other brokers, because each would keep its own records, " +
			"and then those variables; or see " + kafkaimage.ProductionGuide
		l.Warnings = append(l.Warnings, c.NoCluster)
	}
	// Compose files often give Kafka a limit far above their needs, which should not stop a small container.
	const requestKey = "kafka.max_request_bytes"
	if l.Origins[requestKey] == o.Settings[requestKey].Origin && c.Kafka.MaxRequestBytes > c.MemoryBudgetBytes/2 {
		c.Kafka.MaxRequestBytes = c.MemoryBudgetBytes / 2
		l.Warnings = append(l.Warnings, fmt.Sprintf("%s is lowered to %d to fit the container's memory", requestKey,
			c.Kafka.MaxRequestBytes))
	}
	if int64(defaults.MaxMessageBytes) > c.Kafka.MaxRequestBytes {
		l.Warnings = append(l.Warnings, fmt.Sprintf("messages cannot exceed the request limit of %d bytes: raise "+
			"KAFKA_SOCKET_REQUEST_MAX_BYTES or the container's memory", c.Kafka.MaxRequestBytes))
	}
	return nil
}

// OnKafkaVolume reports whether DataDir is on a volume at Kafka's data path, instead of where the image sets it.
func (c *Config) OnKafkaVolume() bool { return c.ImageDevDir != "" }
