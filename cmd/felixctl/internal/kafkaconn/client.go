package kafkaconn

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/network"
)

// Connect creates a Kafka client and checks that a broker responds within --timeout. The caller must close the client.
func Connect(ctx context.Context, a *cli.App, extra ...kgo.Opt) (*kafka.Client, error) {
	certificates := new(cli.CertificateFailure)
	opts, err := clientOptions(a, certificates)
	if err != nil {
		return nil, err
	}
	opts = append(opts, kgo.WithContext(context.WithoutCancel(ctx))) // background dials use the same network
	kc, err := kgo.NewClient(append(opts, extra...)...)
	if err != nil {
		return nil, cli.UsageErrorf("%w", err)
	}
	c := kafka.New(kc)
	c.WithStepTimeout = a.WithKafkaTimeout
	c.Admin.SetTimeoutMillis(int32(a.Timeout.Milliseconds()))
	if err := ping(ctx, a, c, certificates); err != nil {
		kc.Close()
		return nil, err
	}
	return c, nil
}

func clientOptions(a *cli.App, certificates *cli.CertificateFailure) ([]kgo.Opt, error) {
	seeds, err := cli.ParseSeeds(a.Brokers, cli.KafkaPort)
	if err != nil {
		return nil, err
	}
	opts := []kgo.Opt{
		kgo.SeedBrokers(seeds...),
		kgo.ClientID("felixctl"),
		kgo.RetryTimeout(a.Timeout),
		kgo.MetadataMinAge(recordio.MaxPollInterval), // notice a restarted broker quickly
	}
	if a.Tenant != "" {
		if _, _, err := a.KafkaLogin(); err != nil {
			return nil, err
		}
		opts = append(opts, kgo.SASL(plain.Plain(func(context.Context) (login plain.Auth, err error) {
			login.User, login.Pass, err = a.KafkaLogin() // the token or secret may have been replaced
			return login, err
		})))
	}
	var conf *tls.Config
	if a.KafkaUsesTLS() {
		if conf, err = tlsConfig(a); err != nil {
			return nil, err
		}
	}
	// The settings are read here, because the client dials from its own goroutines.
	limits := newDialLimits(a.Timeout, a.AttemptTimeout(len(seeds)))
	return append(opts, kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
		conn, err := limits.dial(addr, func(timeout time.Duration) (net.Conn, error) {
			return dial(ctx, a, addr, conf, timeout)
		})
		certificates.Note(err)
		if isTimeout(err) && ctx.Err() == nil && !network.IsLookupError(err) {
			err = fmt.Errorf("%w; if the broker is far away, try a longer --timeout", err)
		}
		return conn, err
	})), nil
}

// dial connects to a broker, with TLS unless conf is nil. The lookup of its name does not count against timeout.
func dial(ctx context.Context, a *cli.App, addr string, conf *tls.Config, timeout time.Duration) (net.Conn, error) {
	conn, err := a.Clock.Dial(ctx, network.DialerOr(ctx, &net.Dialer{}), "tcp", addr, timeout)
	if err != nil {
		return nil, err
	}
	if conn = a.Clock.Watch(conn); conf == nil {
		return conn, nil
	}
	if conf.ServerName == "" {
		conf = conf.Clone()
		conf.ServerName, _, _ = net.SplitHostPort(addr) // the dial has checked it
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	secure := tls.Client(conn, conf)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return secure, nil
}

// Complete provides shell completion from the names that list returns. It offers nothing on error.
func Complete(
	a *cli.App, cmd *cobra.Command, given []string, prefix string,
	list func(context.Context, *kafka.Client) ([]string, error),
) ([]string, cobra.ShellCompDirective) {
	if a.ResolveSettings(cmd) != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	if cli.ServerOf(cmd) == cli.NativeServer { // produce and consume
		settings, _, err := a.Listeners(cmd)
		if err != nil || settings == nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		a = settings
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout) // the shell is waiting
	defer cancel()
	c, err := Connect(ctx, a)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer c.Close()
	names, err := list(ctx, c)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return cli.FilterCompletions(names, given, prefix), cobra.ShellCompDirectiveNoFileComp
}

// tlsConfig returns the TLS configuration for the Kafka listener. Certificate verification cannot be disabled.
func tlsConfig(a *cli.App) (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: a.ServerName}
	return conf, cli.LoadTLSFiles(conf, a.CAFile, "ca-file", a.ClientCertFile, a.ClientKeyFile)
}

// ping checks that a seed broker responds, and explains common TLS, SASL and address mistakes. Without this check the
// client library would retry silently for minutes.
func ping(ctx context.Context, a *cli.App, c *kafka.Client, certificates *cli.CertificateFailure) error {
	wait, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	err := c.Ping(wait)
	if errors.Is(err, kerr.SaslAuthenticationFailed) && a.UsesLogin() {
		if _, err := a.RenewLogin(ctx); err != nil {
			return err
		}
		err = c.Ping(wait)
	}
	err = certificates.Explain(err)
	switch {
	case err == nil:
		return nil
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	case network.IsLookupError(err):
		return cli.LookupFailedError(err)
	case errors.Is(err, context.DeadlineExceeded):
		return err // ExplainError adds the address
	}
	if errors.Is(err, kerr.SaslAuthenticationFailed) {
		token, _ := cli.LoadToken(a.Token, a.TokenFile, "token-file") // without one, the general hint applies
		if _, malformed := auth.ParseUnverified(token); malformed == nil {
			return cli.WithMessage(cli.ExitRejected, err, "authenticate to "+a.Brokers+": SASL_AUTHENTICATION_FAILED: "+
				cli.TokenHint(token, auth.AudienceBroker, a.Tenant))
		}
	}
	var kafkaErr *kerr.Error
	if errors.As(err, &kafkaErr) {
		return kafka.Wrap("authenticate to "+a.Brokers, err, "")
	}
	if cli.IsUnknownAuthority(err) {
		return cli.UnreachableErrorf("the certificate of %s is signed by an unknown authority: "+
			"specify the CA with --ca-file", a.Brokers)
	}
	if expired := cli.ExpiredCertificateError(a.Brokers, err); expired != nil {
		return expired
	}
	var name x509.HostnameError
	if errors.As(err, &name) {
		return cli.UnreachableErrorf("the certificate of %s does not match the host name (%w): "+
			"set the expected name with --server-name", a.Brokers, err)
	}
	var plaintext tls.RecordHeaderError
	if errors.As(err, &plaintext) {
		return cli.UnreachableErrorf("the server at %s does not use TLS: omit --tls, --ca-file and --server-name",
			a.Brokers)
	}
	hint := "start a server with `felix serve`, or check --brokers"
	var dial *net.OpError
	if !errors.As(err, &dial) || dial.Op != "dial" {
		// The server accepted the connection and then closed it, which suggests a TLS mismatch or missing SASL.
		hint = "if the server uses TLS, pass --tls or --ca-file"
		if a.KafkaUsesTLS() {
			hint = "if the server does not use TLS, omit --tls, --ca-file and --server-name"
		}
		if a.Tenant == "" {
			hint += "; if it requires SASL, pass --tenant and --token"
		}
	}
	hint = cmp.Or(a.WrongListenerHint("Kafka", cli.KafkaPort, "native", cli.NativePort), hint)
	return cli.UnreachableErrorf("cannot reach the Kafka listener at %s (%w): %s", a.Brokers, err, hint)
}

// Probe checks the Kafka address and credentials for "context validate". It returns the address tried and a description
// of the result.
func Probe(ctx context.Context, a *cli.App) (address, result string, err error) {
	c, err := Connect(ctx, a)
	if err != nil {
		return a.Brokers, "", err
	}
	c.Close()
	result = "connected without SASL; using the listener's default tenant"
	if a.Tenant != "" {
		result = "SASL authentication succeeded"
	}
	return a.Brokers, result, nil
}

// WithClient calls f with a new client, within the command's timeout.
func WithClient(ctx context.Context, a *cli.App, f func(context.Context, *kafka.Client) error, opts ...kgo.Opt) error {
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	c, err := Connect(ctx, a, opts...)
	if err != nil {
		return err
	}
	defer c.Close()
	return f(ctx, c)
}
