package kafkaimage

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

const (
	// ToolsListener is a Kafka listener on loopback for felixctl, because the addresses that the other listeners
	// advertise may work only outside the container.
	ToolsListener = "FELIXCTL"
	// ProductionGuide is the page that errors refer to.
	ProductionGuide = "docs/guides/production.md"

	openOrigin = "open mode"
)

// SourcedValue is the text of a setting and its source.
type SourcedValue struct{ Text, Origin string }

// Defaults holds the defaults of open mode. Felix's own flags and variables override them.
type Defaults struct {
	Settings       map[string]SourcedValue // by key
	TopicDefaults  map[string]string       // by broker config name
	Topics         []InitialTopic
	dataDirs       []string // where a Kafka container would keep its data
	FurtherBrokers []string // the variables that imply a cluster
	security       securityReader
	Warnings       []string
}

// Read interprets the variables in environ. readFile reads the JAAS files that they name.
func Read(environ []string, readFile func(string) ([]byte, error)) (Defaults, error) {
	o := Defaults{TopicDefaults: map[string]string{}, Settings: map[string]SourcedValue{
		"kafka.listen": {"", openOrigin}, "quic_bind": {"0.0.0.0:5000", openOrigin},
		"api_bind": {"0.0.0.0:8443", openOrigin}, "schema_registry.listen": {"0.0.0.0:8081", openOrigin},
		"http.listen": {"0.0.0.0:8082", openOrigin},
	}}
	vars, conflicts := readKafkaVariables(environ)
	vars.addDebezium(environ)
	if err := checkNoShellCommands(environ); err != nil {
		return o, err // the other errors would only describe the command as a malformed value
	}
	o.security = securityReader{vars: vars, readFile: readFile}
	errs := syntax.ErrorList{o.addListeners(vars, environ), o.addTopics(vars, environ)}
	o.dataDirs = slices.Concat(strings.Split(vars["log.dirs"].value, ","), []string{vars["log.dir"].value}, kafkaDataDirs)
	var ignored []string
	for _, key := range slices.Sorted(maps.Keys(vars)) {
		v := vars[key]
		topicConfig, _ := kafkaconfig.TopicConfigBySynonym(key)
		switch setting := Equivalents[key]; {
		case slices.Contains(kafkaListenerConfigs, key), key == "controller.listener.names":
		case key == createTopicsKey, key == createTopicsKey+".separator":
		case o.security.used[key]:
		case setting != "":
			o.Settings[setting] = SourcedValue{convertKafkaValue(setting, v.value), "environment " + v.name}
		case topicConfig != nil && topicConfig.Inapplicable() == "":
			change := kafkaconfig.ConfigChange{Name: key, Op: kafkaconfig.ConfigSet, Value: v.value}
			if err := kafkaconfig.ChangeDefault(o.TopicDefaults, change); err != nil {
				errs.Addf("%s: %w", v.name, err)
			}
		case isRemoteStorageConfig(key): // see RemoteStorageWarnings
			continue
		default:
			ignored = append(ignored, v.name)
			// A conflict matters only if a value takes effect, or if the other one might have asked for security.
			if !slices.Contains(securityKeys(nil), key) && key != "opts" {
				continue
			}
		}
		errs = append(errs, conflicts[key])
	}
	if ignored != nil {
		o.Warnings = append(o.Warnings, "these variables do not apply to Felix: "+strings.Join(ignored, ", "))
	}
	o.noteFurtherBrokers(environ)
	return o, errors.Join(errs...)
}

// convertKafkaValue converts milliseconds for a setting in seconds, rounding up. The setting rejects an invalid value.
func convertKafkaValue(setting, value string) string {
	if setting == "kafka.group_min_session_timeout_ms" && value == "0" {
		return "1" // the setting's minimum, which also admits every usable timeout
	}
	if ms, err := strconv.ParseInt(value, 10, 64); err == nil && ms > 0 && strings.HasSuffix(setting, "_seconds") {
		return strconv.FormatInt((ms-1)/1000+1, 10)
	}
	return value
}

// ConfigFiles lists where the images of Apache, Confluent and Bitnami read a mounted configuration.
var ConfigFiles = []string{
	"/mnt/shared/config/server.properties", "/etc/kafka/server.properties", "/bitnami/kafka/config/server.properties",
	"/opt/bitnami/kafka/config/server.properties",
}

// Security returns what the variables ask for.
func (o *Defaults) Security() ContainerSecurity { return o.security.ContainerSecurity }
