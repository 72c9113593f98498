package server

import (
	"context"
	"errors"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/felixlog/felix/admin/console"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/devmode"
)

// openConsole creates the web console and returns its handler, or nil if it is disabled.
func (n *Node) openConsole(now func() time.Time) (_ http.Handler, err error) {
	c := &n.config.Console
	if !c.Enabled || n.addrs.API == "" {
		return nil, nil
	}
	n.console, err = console.New(console.Options{
		API:    http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.api.ServeHTTP(w, r) }),
		Verify: n.verifiers.api.Verify, DialKafka: n.dialKafka, NativeConfig: n.nativeClientConfig,
		HasKafka: n.hasKafkaBroker, NodeName: n.brokerName, Activity: n.collectActivity,
		URL: c.URL, Developer: n.consoleDeveloper(),
		OIDC: console.OIDCOptions{
			Issuer: c.OIDCIssuer, ClientID: c.OIDCClientID, ClientSecret: c.OIDCClientSecret,
			Scopes: strings.Fields(strings.ReplaceAll(c.OIDCScopes, ",", " ")),
		},
		Node: n.config.NodeID, Version: Version,
		DefaultTenant: n.config.Kafka.DefaultTenant, DefaultNamespace: n.config.Kafka.DefaultNamespace,
		Logger: n.rootLogger.Named("console"), Registerer: n.registry, Now: now,
	})
	return n.console, err
}

// consoleDeveloper returns the settings for sign-in by link, or nil outside development mode.
func (n *Node) consoleDeveloper() *console.Developer {
	if !n.config.Development {
		return nil
	}
	shared, linkFile := devmode.Files{Dir: n.config.DevDir()}, devmode.Files{Dir: n.config.LocalDevDir()}.ConsoleLink()
	return &console.Developer{
		Tenant: n.config.Kafka.AnonymousTenant, LinkFile: linkFile,
		Tokens: func() (string, string, error) {
			api, apiErr := os.ReadFile(shared.APIToken())
			broker, brokerErr := os.ReadFile(shared.Token())
			return strings.TrimSpace(string(api)), strings.TrimSpace(string(broker)), errors.Join(apiErr, brokerErr)
		},
		PublishLink: func(path string) error {
			return datadir.WriteFileNoSync(linkFile, []byte(n.apiURL()+path+"\n"), 0o600)
		},
	}
}

func (n *Node) collectActivity(ctx context.Context) map[string]console.Activity {
	return console.CollectActivity(ctx, n.rpc, n.brokers().Targets())
}

// closeConsole ends the console's sessions. Their event streams would otherwise keep the API from draining.
func (n *Node) closeConsole() {
	if n.console != nil {
		n.console.Close()
	}
}
