package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/felixlog/felix/server/internal/config/syntax"
)

// unknownVariableWarnings returns a warning, with suggested names, for each FELIX_ variable that is not a setting.
func unknownVariableWarnings(env map[string]string, table []setting) []string {
	known := []string{FileEnv, legacyFileEnv, imageEnv}
	for _, s := range table {
		known = append(known, s.variables()...)
	}
	var out []string
	for name := range env {
		if slices.Contains(known, name) || isClientVariable(name) || syntax.IsLinkVariable(name, env) {
			continue
		}
		w := fmt.Sprintf("%s is not a setting of this release and has no effect", name)
		if near := suggest(name, known, "_"); len(near) > 0 {
			w += fmt.Sprintf(" (did you mean %s?)", strings.Join(near, " or "))
		}
		out = append(out, w)
	}
	slices.Sort(out)
	return out
}

// isClientVariable reports whether name is read only by clients and tools, which often share the server's
// environment.
func isClientVariable(name string) bool {
	return slices.Contains([]string{
		"FELIX_BROKERS", "FELIX_CONTEXT", "FELIX_CLI_CONFIG", "FELIX_AUTH_TENANT", "FELIX_AUTH_TOKEN",
		"FELIX_AUTH_TOKEN_FILE",
		"FELIX_NAMESPACE", "FELIX_TOKEN", "FELIX_CA_FILE", "FELIX_SERVER_NAME", "FELIX_CLIENT_CERT_FILE",
		"FELIX_CLIENT_KEY_FILE", "FELIX_BIN",
		"FELIX_CONTROLPLANE_URL", "FELIX_CONTROLPLANE_TOKEN", "FELIX_CONTROLPLANE_TOKEN_FILE", "FELIX_CONTROLPLANE_CA",
		"FELIX_CACHE_CONN_POOL", "FELIX_CACHE_STREAMS_PER_CONN", "FELIX_CACHE_CONN_RECV_WINDOW",
		"FELIX_CACHE_STREAM_RECV_WINDOW",
		"FELIX_CLUSTER_CONN_POOL", "FELIX_CLUSTER_STREAMS_PER_CONN", "FELIX_PUB_CONN_POOL", "FELIX_PUB_STREAMS_PER_CONN",
		"FELIX_PUB_SHARD_STREAMS", "FELIX_PUBLISH_CHUNK_BYTES", "FELIX_PUBLISH_QUEUE_DEPTH", "FELIX_PUBLISH_INFLIGHT_BYTES",
		"FELIX_EVENT_CONN_POOL", "FELIX_EVENT_ROUTER_MAX_PENDING", "FELIX_CLIENT_SUB_QUEUE_CAPACITY",
		"FELIX_CLIENT_SUB_QUEUE_POLICY",
		"FELIX_CLIENT_CONFIG", "FELIX_KAFKA_BROKERS", "FELIX_USER", "FELIX_SECRET", "FELIX_SECRET_FILE",
		"FELIX_TENANT", "FELIX_TOKEN_FILE", "FELIX_CONTROLPLANE_CA_FILE", "FELIX_SCHEMA_REGISTRY_URL",
		"FELIX_TRANSPORT",
	}, name)
}

// maxSuggestions limits the names in a "did you mean" hint.
const maxSuggestions = 3

// suggest returns the known names most similar to name. It first looks for missing or extra segments
// (FELIX_FSYNC_MODE for FELIX_DURABLE_FSYNC_MODE), the more common mistake, and then for typos in up to a quarter of
// the characters.
func suggest(name string, known []string, separators string) []string {
	cut := func(s string) []string {
		return strings.FieldsFunc(s, func(r rune) bool { return strings.ContainsRune(separators, r) })
	}
	segments := cut(name)
	var out []string
	for _, k := range known {
		ks := cut(k)
		if len(ks) != len(segments) && (isSubsequence(segments, ks) || isSubsequence(ks, segments)) {
			out = append(out, k)
		}
	}
	if len(out) == 0 {
		out = syntax.Closest(name, known)
	}
	slices.SortFunc(out, func(a, b string) int {
		return syntax.EditDistance(name, a) - syntax.EditDistance(name, b)
	})
	return out[:min(len(out), maxSuggestions)]
}

// minSharedSegments is how many segments two names must share to match when they differ by several segments. It keeps
// a short name from matching everything.
const minSharedSegments = 3

// isSubsequence reports whether all segments of short appear in long, in order. Very short names never match.
func isSubsequence(short, long []string) bool {
	if len(short) < minSharedSegments && len(long) > len(short)+1 || len(short) < 2 {
		return false
	}
	i := 0
	for _, s := range long {
		if i < len(short) && short[i] == s {
			i++
		}
	}
	return i == len(short)
}
