package ctl

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// @ combines a franz-go client with an admin client that shares its connections.
type kafkaClient struct {
	*kgo.Client
	admin *kadm.Client
}

// @ creates a Kafka client and checks that a broker responds within --timeout. The caller must close the client.
func (a *app) connect(ctx context.Context, extra ...kgo.Opt) (*kafkaClient, error) {
	opts, err := a.clientOptions()
	if err != nil {
		return nil, err
	}
	kc, err := kgo.NewClient(append(opts, extra...)...)
	if err != nil {
		return nil, usageErrorf("%w", err)
	}
	c := &kafkaClient{Client: kc, admin: kadm.NewClient(kc)}
	c.admin.SetTimeoutMillis(int32(a.timeout.Milliseconds()))
	if err := a.ping(ctx, c); err != nil {
		kc.Close()
		return nil, err
	}
	return c, nil
}

func (a *app) clientOptions() ([]kgo.Opt, error) {
	seeds, err := parseSeeds(a.brokers, kafkaPort)
	if err != nil {
		return nil, err
	}
	opts := []kgo.Opt{
		kgo.SeedBrokers(seeds...),
		kgo.ClientID("felixctl"),
		kgo.RetryTimeout(a.timeout),
		kgo.MetadataMinAge(maxPollInterval), // notice a restarted broker quickly
	}
	if a.tenant != "" {
		password, err := loadToken(a.token, a.tokenFile, "token-file")
		if err != nil {
			return nil, err
		}
		opts = append(opts, kgo.SASL(plain.Auth{User: a.tenant, Pass: password}.AsMechanism()))
	}
	if a.kafkaUsesTLS() {
		conf, err := a.tlsConfig()
		if err != nil {
			return nil, err
		}
		opts = append(opts, kgo.DialTLSConfig(conf))
	}
	return opts, nil
}

// @ provides shell completion from the names that list returns. It offers nothing on error.
func (a *app) completeKafka(
	cmd *cobra.Command, given []string, prefix string, list func(context.Context, *kafkaClient) ([]string, error),
) ([]string, cobra.ShellCompDirective) {
	if a.resolveSettings(cmd) != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), a.timeout)
	defer cancel()
	c, err := a.connect(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer c.Close()
	names, err := list(ctx, c)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return filterCompletions(names, given, prefix), cobra.ShellCompDirectiveNoFileComp
}

// @ returns the names that start with prefix and are not in given. It modifies names in place.
func filterCompletions(names, given []string, prefix string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) || slices.Contains(given, name) })
}

// @ is the default port of the Kafka listener.
const kafkaPort = "9092"

// @ parses a comma-separated list of host or host:port addresses and adds defaultPort where the port is missing. An
// IPv6 address with a port must be in brackets.
func parseSeeds(list, defaultPort string) ([]string, error) {
	var seeds []string
	for seed := range strings.SplitSeq(list, ",") {
		seed = strings.TrimSpace(seed)
		host, port, err := net.SplitHostPort(seed)
		if err != nil {
			host, port = strings.TrimSuffix(strings.TrimPrefix(seed, "["), "]"), defaultPort
			if strings.Contains(host, ":") && net.ParseIP(host) == nil {
				host = ""
			}
		}
		if n, err := strconv.ParseUint(port, 10, 16); host == "" || err != nil || n == 0 {
			return nil, usageErrorf("invalid --brokers %q: expected host:port[,host:port...]", list)
		}
		seeds = append(seeds, net.JoinHostPort(host, port))
	}
	return seeds, nil
}

func (a *app) kafkaUsesTLS() bool {
	return a.useTLS || a.caFile != "" || a.serverName != "" || a.clientCertFile != ""
}

// @ returns the TLS configuration for the Kafka listener. Certificate verification cannot be disabled.
func (a *app) tlsConfig() (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: a.serverName}
	return conf, loadTLSFiles(conf, a.caFile, "ca-file", a.clientCertFile, a.clientKeyFile)
}

// @ checks that a seed broker responds, and explains common TLS, SASL and address mistakes. Without this check the
// client library would retry silently for minutes.
func (a *app) ping(ctx context.Context, c *kafkaClient) error {
	wait, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	err := c.Ping(wait)
	switch {
	case err == nil:
		return nil
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	case errors.Is(err, context.DeadlineExceeded):
		return err // ExplainError adds the address
	}
	var kafkaErr *kerr.Error
	if errors.As(err, &kafkaErr) {
		return kafkaError("authenticate to "+a.brokers, err, "")
	}
	var unknown x509.UnknownAuthorityError
	if errors.As(err, &unknown) {
		return unreachableErrorf("the certificate of %s is signed by an unknown authority: specify the CA with --ca-file", a.brokers)
	}
	var name x509.HostnameError
	if errors.As(err, &name) {
		return unreachableErrorf("the certificate of %s does not match the host name (%w): set the expected name with --server-name", a.brokers, err)
	}
	var plaintext tls.RecordHeaderError
	if errors.As(err, &plaintext) {
		return unreachableErrorf("the server at %s does not use TLS: omit --tls, --ca-file and --server-name", a.brokers)
	}
	hint := "start a server with `felix serve`, or check --brokers"
	var dial *net.OpError
	if !errors.As(err, &dial) || dial.Op != "dial" {
		// The server accepted the connection and then closed it, which suggests a TLS mismatch or missing SASL.
		hint = "if the server uses TLS, pass --tls or --ca-file"
		if a.kafkaUsesTLS() {
			hint = "if the server does not use TLS, omit --tls, --ca-file and --server-name"
		}
		if a.tenant == "" {
			hint += "; if it requires SASL, pass --tenant and --token"
		}
	}
	hint = firstOf(a.wrongListenerHint("Kafka", kafkaPort, "native", nativePort), hint)
	return unreachableErrorf("cannot reach the Kafka listener at %s (%w): %s", a.brokers, err, hint)
}
