package server

import (
	"cmp"
	"errors"
	"net/http"
	"os"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/admin/console"
	"github.com/felixlog/felix/admin/console/brokers"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/kafkaproto"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/devmode"
)

// connectBrokers lets the console or the API of every node use this node's Kafka server, with the tokens that verifier
// accepts. It returns the connection to the brokers for this node.
func (n *Node) connectBrokers(service string, verifier *access.Verifier) *brokers.Client {
	b := &brokers.Client{
		RPC: n.rpc, Peers: n.peers, Image: n.controller.Image, Targets: n.brokers().Targets, Now: n.clock.Now,
		KafkaService: service,
	}
	if n.services.native != nil {
		b.NativeAddr = config.Dialable(n.listeners.addrs.Native)
	}
	if n.services.kafka == nil {
		return b
	}
	clients := n.auth.clients(&n.config.Kafka, n.controller.Image)
	clients.Tokens = verifier
	v := kafkaproto.Verifiers{Authenticator: clients}
	security := kafkaproto.Listener{Name: n.listeners.kafka[0].Name, Verifier: v, VerifyToken: v.VerifyToken}
	local, remote := b.ListenKafka()
	n.services.acceptKafka(&n.tasks, local, security)
	if remote != nil {
		n.tasks.wg.Go(func() { _ = n.services.kafka.ServeListener(remote, security) }) // ends with the peer listener
	}
	return b
}

// nativeCertificate returns the current certificate of the native listener.
func (n *Node) nativeCertificate() ([]byte, error) {
	if n.services.native == nil {
		return nil, errors.New("the native listener is disabled")
	}
	return n.certs.Current()
}

// openConsole creates the web console and returns its handler, or nil if it is disabled.
func (n *Node) openConsole(b *brokers.Client, now func() time.Time) (_ http.Handler, err error) {
	c := &n.config.Console
	if !c.Enabled || n.listeners.addrs.API == "" {
		return nil, nil
	}
	n.services.console, err = console.New(console.Options{
		API:     http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.services.api.ServeHTTP(w, r) }),
		Schemas: n.services.localSchemas,
		Verify:  n.auth.api.Verify, DialKafka: b.DialKafka, NativeConfig: b.NativeConfig,
		HasKafka: b.HasKafka, NodeName: b.NodeName, Activity: b.Activity, LagHistory: b.LagHistory,
		URL: c.URL, Developer: n.consoleDeveloper(), MaxDecodedBytes: n.maxStoredDecodedBytes(),
		OIDC: console.OIDCOptions{
			Issuer: c.OIDCIssuer, ClientID: c.OIDCClientID, ClientSecret: c.OIDCClientSecret,
			Scopes: strings.Fields(strings.ReplaceAll(c.OIDCScopes, ",", " ")),
		},
		Node: n.config.NodeID, Version: Version,
		DefaultTenant: n.config.Kafka.DefaultTenant,
		Logger:        n.rootLogger.Named("console"), Registerer: n.registry, Now: now,
	})
	if err == nil {
		n.services.console.UseSchemaSlots(n.services.schemaSlots)
	}
	return n.services.console, err
}

// consoleDeveloper returns the settings for sign-in by link, or nil outside development mode.
func (n *Node) consoleDeveloper() *console.Developer {
	if !n.config.Development {
		return nil
	}
	shared, linkFile := devmode.Files{Dir: n.config.DevDir()}, devmode.Files{Dir: n.config.LocalDevDir()}.ConsoleLink()
	return &console.Developer{
		Tenant: n.config.Kafka.AnonymousTenant, LinkFile: linkFile, LinkInLog: n.config.Open,
		Tokens: func() (string, string, error) {
			api, apiErr := os.ReadFile(shared.APIToken())
			broker, brokerErr := os.ReadFile(shared.Token())
			return strings.TrimSpace(string(api)), strings.TrimSpace(string(broker)), errors.Join(apiErr, brokerErr)
		},
		PublishLink: func(path string) error {
			link := n.listeners.apiURL() + path
			if n.config.Open { // the image has no tool that could print the file
				link = cmp.Or(strings.TrimRight(n.config.Console.URL, "/"), n.listeners.apiURL()) + path
				n.logger.Info("next single-use console link", zap.String("url", link))
			}
			return datadir.WriteFileNoSync(linkFile, []byte(link+"\n"), 0o600)
		},
	}
}
