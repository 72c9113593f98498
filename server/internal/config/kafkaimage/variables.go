package kafkaimage

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Equivalents maps Kafka's broker configs to settings. Those that are defaults of topic configs are not listed.
var Equivalents = map[string]string{
	"auto.create.topics.enable":              "kafka.auto_create_topics",
	"broker.rack":                            "zone",
	"group.initial.rebalance.delay.ms":       "kafka.group_initial_rebalance_delay_ms",
	"group.max.session.timeout.ms":           "kafka.group_max_session_timeout_ms",
	"group.max.size":                         "kafka.group_max_size",
	"group.min.session.timeout.ms":           "kafka.group_min_session_timeout_ms",
	"group.share.delivery.count.limit":       "group_max_attempts",
	"group.share.partition.max.record.locks": "group_max_in_flight",
	"group.share.record.lock.duration.ms":    "group_visibility_timeout_ms",
	"log.retention.check.interval.ms":        "storage.retention_interval_seconds",
	"max.connections":                        "kafka.max_connections",
	"max.connections.per.ip":                 "kafka.max_connections_per_ip",
	"num.partitions":                         "kafka.default_partitions",
	"offset.metadata.max.bytes":              "kafka.offset_metadata_max_bytes",
	"offsets.commit.timeout.ms":              "kafka.offsets_commit_timeout_ms",
	"offsets.retention.check.interval.ms":    "kafka.offsets_retention_check_interval_ms",
	"offsets.retention.minutes":              "kafka.offsets_retention_minutes",
	"producer.id.expiration.ms":              "storage.producer_expiry_seconds",
	"socket.request.max.bytes":               "kafka.max_request_bytes",
	"transaction.max.timeout.ms":             "kafka.transaction_max_timeout_ms",
	"transactional.id.expiration.ms":         "kafka.transactional_id_expiration_ms",
}

// kafkaListenerConfigs lists the broker configs that define the listeners of clients.
var kafkaListenerConfigs = []string{
	"listeners", "advertised.listeners", "listener.security.protocol.map", "advertised.host.name", "advertised.port",
}

// kafkaSecurityConfigs lists the broker configs that can ask for TLS, SASL or ACLs.
var kafkaSecurityConfigs = []string{
	"listeners", "advertised.listeners", "listener.security.protocol.map", "authorizer.class.name",
}

type variable struct{ name, value string }

// parseKafkaVariable parses an entry of the environment. key is the broker config's name, or "" for other variables.
func parseKafkaVariable(kv string) (key string, v variable) {
	name, value, _ := strings.Cut(kv, "=")
	if suffix, ok := strings.CutPrefix(name, "KAFKA_"); ok {
		key = normalizeKey(strings.TrimPrefix(suffix, "CFG_"))
	}
	return key, variable{name, strings.TrimSpace(value)}
}

// normalizeKey separates the words of a name by single dots. The images differ in how they write "-" and "_".
func normalizeKey(name string) string {
	return strings.Join(splitList(strings.ToLower(name), "._-"), ".")
}

// kafkaVariables holds the KAFKA_ and KAFKA_CFG_ variables by broker config name.
type kafkaVariables map[string]variable

// readKafkaVariables also returns an error for each key whose two spellings have different values.
func readKafkaVariables(environ []string) (_ kafkaVariables, conflicts map[string]error) {
	vars, conflicts := kafkaVariables{}, map[string]error{}
	for _, kv := range environ {
		key, v := parseKafkaVariable(kv)
		if key == "" || v.value == "" {
			continue
		}
		if other, seen := vars[key]; seen && other.name != v.name && other.value != v.value {
			conflicts[key] = fmt.Errorf("%s and %s give one setting different values: unset one of them", other.name, v.name)
		}
		vars[key] = v
	}
	return vars, conflicts
}

// UnusedListenerWarnings returns one warning if Kafka's variables for listeners or topics are set outside open mode.
func UnusedListenerWarnings(environ []string) []string {
	vars, _ := readKafkaVariables(environ) // none is used, so a conflict does not matter
	var names []string
	for _, key := range append(slices.Clone(kafkaListenerConfigs), createTopicsKey, "authorizer.class.name") {
		if v, ok := vars[key]; ok {
			names = append(names, v.name)
		}
	}
	if names == nil {
		return nil
	}
	return []string{"ignoring " + strings.Join(names, ", ") + ": only the development container reads Kafka's " +
		"variables; use kafka.listeners, as in " + ProductionGuide}
}

// isRemoteStorageConfig reports whether key is a broker config of Kafka's tiered storage or its plugins (KIP-405).
func isRemoteStorageConfig(key string) bool {
	return strings.HasPrefix(key, "remote.log.") || strings.HasPrefix(key, "rsm.config.") ||
		strings.HasPrefix(key, "rlmm.config.")
}

// RemoteStorageWarnings returns one warning if Kafka's variables for tiered storage are set.
func RemoteStorageWarnings(environ []string) []string {
	vars, _ := readKafkaVariables(environ) // none of these is used, so a conflict does not matter
	var names []string
	for _, key := range slices.Sorted(maps.Keys(vars)) {
		if isRemoteStorageConfig(key) {
			names = append(names, vars[key].name)
		}
	}
	if names == nil {
		return nil
	}
	return []string{"ignoring " + strings.Join(names, ", ") + ": configure tiered storage with tiered_storage.url " +
		"(FELIX_TIERED_STORAGE_URL)"}
}

// EmptySecurityVariables returns the empty variables whose value could have asked for TLS, SASL or ACLs.
func EmptySecurityVariables(environ []string) (names []string) {
	for _, kv := range environ {
		if key, v := parseKafkaVariable(kv); v.value == "" && slices.Contains(kafkaSecurityConfigs, key) {
			names = append(names, v.name)
		}
	}
	return names
}
