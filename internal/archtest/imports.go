package archtest

import (
	"fmt"
	"slices"
	"strings"
)

// Module is the import path of the main module.
const Module = "github.com/felixlog/felix"

// allowedImports maps each component (a directory tree) to the other components that it may import. A component may
// also import its own packages and the leaf libraries in internal. A package belongs to its nearest listed ancestor.
var allowedImports = map[string][]string{
	"cmd/felix": {"server"},
	"cmd/felixctl": {
		"client", "auth", "admin/api/apitypes", "admin/backup", "admin/kafka", "schemas/serde", "schemas/format",
		"schemas/importer", "mirror/connector", "metadata/mirrorsource", "queue/queuetypes",
	},
	"client": {"felixproto/wire", "felixproto/transport", "queue/queuetypes"},

	"server": {
		"admin/api", "admin/api/apitypes", "admin/backup", "admin/backup/archive", "admin/console",
		"admin/console/brokers", "admin/health", "admin/release", "admin/action", "kafkaproto", "felixproto", "httpproto",
		"sqsproto", "schemas", "schemas/serde", "mirror", "queue", "queue/schedule", "queue/service",
		"groups", "txn", "cache", "cache/service", "broker", "broker/route/leader", "tier", "log", "log/recordbatch",
		"controller", "metadata", "auth",
		"client",                                  // server/servertest returns a client configuration
		"felixproto/wire", "felixproto/transport", // server/testcluster sends a request that the client lacks
	},

	"admin/api": {
		"admin/api/apitypes", "admin/action", "admin/health", "admin/backup", "admin/kafka", "queue/queuetypes",
		"controller", "metadata", "auth",
	},
	"admin/backup/archive": {
		"admin/backup", "txn", "broker", "broker/route/leader", "replica", "log", "log/recordbatch", "controller",
		"metadata",
	},
	"admin/health": {"admin/api/apitypes", "broker", "tier", "controller", "metadata"},
	"admin/release": {
		"admin/api/apitypes", "groups", "queue", "txn", "broker", "broker/route/leader", "metadata",
	},
	"admin/console/brokers": {"admin/console", "admin/kafka", "client", "metadata"},
	"admin/action": {
		"admin/api/apitypes", "admin/kafka", "queue/service", "queue/queuetypes", "broker", "broker/route/leader",
		"log/recordbatch", "controller", "metadata", "auth",
	},
	// The console is a client of the front ends, so it cannot bypass their authorization.
	"admin/console": {
		"admin/api/apitypes", "admin/kafka", "client", "auth", "log/recordbatch", "schemas/serde", "schemas/format",
		"queue/queuetypes",
	},

	// Front ends reach a partition's queue only through queue/service, which has the rules of the whole queue.
	"kafkaproto": {"groups", "queue/service", "queue/schedule", "txn", "broker", "log/recordbatch", "metadata", "auth"},
	"felixproto": {
		"felixproto/wire", "felixproto/transport", "queue/service", "queue/schedule", "cache", "cache/service", "broker",
		"log/recordbatch", "metadata", "auth",
	},
	"httpproto": {
		"queue/service", "queue/schedule", "cache", "cache/service", "broker", "log/recordbatch", "metadata", "auth",
		"schemas/serde", "schemas/format",
	},
	"sqsproto": {"queue/service", "queue/queuetypes", "broker", "log/recordbatch", "metadata", "auth"},

	"groups":  {"queue", "broker/route/leader", "replica", "log/recordbatch", "metadata"},
	"queue":   {"queue/schedule", "queue/queuetypes", "broker/route/leader", "replica", "log/recordbatch", "metadata"},
	"txn":     {"broker/route/leader", "replica", "log/recordbatch", "metadata"},
	"cache":   {"replica", "log/recordbatch", "metadata"},
	"schemas": {"schemas/format", "broker", "broker/route/leader", "replica", "metadata", "auth"},
	"mirror": {
		"mirror/connector", "mirror/mirrortypes", "groups", "queue", "queue/schedule", "schemas/importer", "broker",
		"broker/route/leader", "log/recordbatch", "metadata",
	},
	"cache/service": {"cache", "broker", "metadata", "auth"},
	"queue/service": {
		"queue", "queue/schedule", "queue/queuetypes", "broker", "broker/route/leader", "log/recordbatch", "metadata", "auth",
	},
	"queue/schedule": {"broker/route/leader", "replica", "log/recordbatch", "metadata"},

	"broker":              {"broker/route/leader", "tier", "replica", "log", "log/recordbatch", "metadata", "auth"},
	"tier":                {"replica", "log", "log/recordbatch", "metadata"},
	"broker/route/leader": {"metadata"},
	"replica":             {"log", "log/recordbatch", "metadata"},
	"controller":          {"metadata", "auth"},
	"log":                 {"log/recordbatch"},
	"auth":                {"metadata"},
	"metadata":            {"metadata/mirrorsource", "queue/queuetypes"},

	// Clients use these packages too. They are separate components so that importing one does not allow importing its
	// parent.
	"admin/api/apitypes":    {"mirror/mirrortypes", "metadata/mirrorsource", "queue/queuetypes"},
	"admin/backup":          {},
	"admin/kafka":           {"log/recordbatch"},
	"felixproto/transport":  {},
	"felixproto/wire":       {},
	"log/recordbatch":       {},
	"metadata/mirrorsource": {},
	"mirror/connector":      {"metadata/mirrorsource"},
	"mirror/mirrortypes":    {},
	"queue/queuetypes":      {},
	"schemas/importer":      {"schemas/format"},
	"schemas/serde":         {"schemas/format"},
	"schemas/format":        {},

	"internal": {}, // leaf libraries
}

// restrictedModules confines third-party modules to the listed directories, so that their types do not spread into
// internal APIs.
var restrictedModules = map[string][]string{
	"github.com/twmb/franz-go/pkg/kmsg": {"kafkaproto", "admin/kafka", "admin/console", "mirror", "server/testcluster"},
	"github.com/twmb/franz-go/pkg/kgo": {
		"cmd/felixctl", "admin/kafka", "admin/console", "mirror", "server/testcluster",
	},
	"github.com/twmb/franz-go/pkg/kadm": {
		"cmd/felixctl", "admin/kafka", "admin/console", "mirror", "server/testcluster",
	},
	"github.com/quic-go/quic-go": {"felixproto", "client"},
	"github.com/hashicorp/raft":  {"controller/raftstore"},
	"github.com/aws":             {"internal/awsconfig", "internal/objectstore", "internal/testhttp"},
	"github.com/jackc/pgx":       {"controller/pgstore"},
	"github.com/golang-jwt/jwt":  {"auth"},
	"github.com/spf13/cobra":     {"cmd", "server"},
}

// peerUsers are the packages that may import internal/peer or its subpackages, to set it up or to use its byte streams.
// All others, and the front ends in particular, reach other nodes through internal/rpc.
var peerUsers = []string{
	"internal/rpc", "replica/transport", "broker", "controller", "controller/raftstore",
	"controller/pgstore", "admin/console/brokers", "server", "server/internal/certs", "server/internal/provision",
}

// checkImport returns the reason that package from may not import path, or "" if the import is allowed.
func checkImport(from, path string) string {
	if isWithin(path, Module+"/internal/peer") && !isWithin(from, "internal/peer") && !slices.Contains(peerUsers, from) {
		return "use internal/rpc"
	}
	if to, ok := strings.CutPrefix(path, Module+"/"); ok {
		from, to = componentOf(from), componentOf(to)
		switch {
		case from == "":
			return "the package is not listed in allowedImports"
		case to != from && to != "internal" && !slices.Contains(allowedImports[from], to):
			return fmt.Sprintf("%s may not import %s", from, to)
		}
	}
	for module, dirs := range restrictedModules {
		if isWithin(path, module) && !slices.ContainsFunc(dirs, func(dir string) bool { return isWithin(from, dir) }) {
			return fmt.Sprintf("only %s may import %s", strings.Join(dirs, ", "), module)
		}
	}
	return ""
}

// componentOf returns the key of allowedImports that pkg belongs to, or "" if there is none.
func componentOf(pkg string) (component string) {
	for dir := range allowedImports {
		if isWithin(pkg, dir) && len(dir) > len(component) {
			component = dir
		}
	}
	return component
}

func isWithin(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }
