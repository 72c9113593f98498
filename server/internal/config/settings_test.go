package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/testutil"
)

const (
	configurationDocument = "../../../docs/reference/configuration.md"
	generatedBegin        = "<!-- generated from server/internal/config by make generate: begin -->\n"
	generatedEnd          = "<!-- generated: end -->\n"
)

// settingsMarkdown renders the settings tables of docs/reference/configuration.md.
func settingsMarkdown() string {
	sections := []struct {
		title string
		table []setting
	}{
		{"Process", processSettings()},
		{"Kafka listener", kafkaSettings()},
		{"Kafka groups", groupSettings()},
		{"Native listener", nativeSettings()},
		{"Work queues", queueSettings()},
		{"Control-plane API", apiSettings()},
		{"Schema registry and HTTP API", httpSettings()},
		{"Web console", consoleSettings()},
		{"First administrator", adminSettings()},
		{"TLS", tlsSettings()},
		{"Publish quotas", quotaSettings()},
		{"Storage", storageSettings()},
		{"Tiered storage", tieredStorageSettings()},
		{"Cluster", membershipSettings()},
		{"Connections between nodes", peerSettings()},
		{"Failure detection", failureDetectionSettings()},
		{"Leadership", leadershipSettings()},
		{"Shard moves", placementSettings()},
		{"Metadata in Postgres", postgresSettings()},
		{"Accepted for compatibility", inapplicableSettings()},
	}
	cell := func(s string) string {
		if s == "" {
			return "-"
		}
		return "`" + s + "`"
	}
	var b strings.Builder
	for _, section := range sections {
		fmt.Fprintf(&b, "\n### %s\n\n| File key | Environment | Flag | Type | Default | Description "+
			"|\n|---|---|---|---|---|---|\n", section.title)
		for _, s := range section.table {
			key, flagName, def := cell(s.Key), "-", cell(s.Default)
			if s.Flag != "" {
				flagName = "`--" + s.Flag + "`"
			}
			if s.Default == "" {
				def = "unset"
			}
			if s.DevDefault != "" {
				def += "; development mode: `" + s.DevDefault + "`"
			}
			doc := s.Doc
			if s.Inapplicable != "" {
				doc += " **No effect:** " + s.Inapplicable + ". Setting it logs a warning."
			}
			if s.Insecure {
				doc += " **Weakens security.**"
			}
			fmt.Fprintf(&b, "| %s | `%s` | %s | %s | %s | %s |\n", key, strings.Join(s.variables(), "`, `"),
				flagName, s.Kind, def, doc)
		}
	}
	return b.String()
}

// TestConfigurationDocument checks that docs/reference/configuration.md matches the settings table.
func TestConfigurationDocument(t *testing.T) {
	text := settingsMarkdown()
	for _, s := range settings() {
		if !strings.Contains(text, "`"+s.name()+"`") {
			t.Errorf("%s is in no section", s.name())
		}
	}
	testutil.GoldenSection(t, configurationDocument, generatedBegin, generatedEnd, text+"\n")
}

// Settings have unique names, descriptions, and defaults that round-trip.
func TestSettingsTable(t *testing.T) {
	seen := map[string]bool{}
	for _, s := range settings() {
		for _, name := range append(s.variables(), "key "+s.Key, "flag "+s.Flag) {
			if strings.HasSuffix(name, " ") {
				continue
			}
			if seen[name] {
				t.Errorf("%s appears twice", name)
			}
			seen[name] = true
		}
		if s.Env == "" || !strings.HasPrefix(s.Env, envPrefix) {
			t.Errorf("%s has no FELIX_ variable", s.name())
		}
		if s.Insecure && s.Key != "" {
			t.Errorf("%s is insecure but has a file key", s.name())
		}
		if s.Doc == "" || !strings.HasSuffix(s.Doc, ".") {
			t.Errorf("%s: the description must end with a period", s.name())
		}
		for _, text := range []string{s.Default, s.DevDefault} {
			if text == "" {
				continue
			}
			var c, again Config
			if err := s.bind(&c).set(text); err != nil {
				t.Errorf("%s: %q does not parse: %v", s.name(), text, err)
				continue
			}
			if err := s.bind(&again).set(s.bind(&c).get()); err != nil {
				t.Errorf("%s: %q does not read back: %v", s.name(), text, err)
			}
			if diff := cmp.Diff(c, again); diff != "" {
				t.Errorf("%s: %s", s.name(), diff)
			}
		}
	}
}

// The native protocol's semantics are defined in terms of these settings, so they cannot be renamed or removed.
func TestGuaranteedSettingsExist(t *testing.T) {
	known := map[string]bool{}
	for _, s := range settings() {
		known[s.Key], known[s.Env] = true, true
	}
	for _, name := range []string{
		"FELIX_ACK_ON_COMMIT", "FELIX_DURABLE_FSYNC_MODE", "FELIX_PUBLISH_QUORUM_TIMEOUT_MS", "FELIX_QUORUM_READS",
		"FELIX_SHARD_MOVE_HOLD_MS", "FELIX_TENANT_PUBLISH_BYTES_PER_SEC", "FELIX_TENANT_PUBLISH_MSGS_PER_SEC",
		"FELIX_TENANT_PUBLISH_QUOTAS", "ack_on_commit", "pub_ingress_wait", "pub_queue_depth", "pub_workers_per_conn",
		"publish_queue_wait_timeout_ms", "subscriber_egress_max_bytes", "subscriber_lane_shard",
		"subscriber_queue_capacity", "subscriber_queue_max_bytes", "subscriber_writer_lanes",
	} {
		if !known[name] {
			t.Errorf("there is no setting %s", name)
		}
	}
}
