package ctl

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
)

const (
	// @ is the default port of the native listener.
	nativePort = "5000"
	// @ is how long to retry an unknown stream before reporting it as not found. The client library would wait
	// longer, in case the stream was just created.
	streamLookupTimeout = 1500 * time.Millisecond
	// @ limits one connection attempt.
	dialTimeout = 5 * time.Second
)

// @ is an authenticated client connection to the native listener.
type conn struct {
	*client.Client
	app     *app
	monitor *connMonitor
	token   string
	tenant  string
}

// @ returns the commands that use the native protocol.
func (a *app) nativeCommands() []*cobra.Command {
	return forServer(nativeServer, a.withNamespaceFlag(a.pubCommand(), a.subCommand(), a.topologyCommand(), a.inspectCommand(), a.benchCommand())...)
}

// @ connects and authenticates to the native listener. The caller must call Disconnect.
func (a *app) dialNative(ctx context.Context) (*conn, error) {
	seeds, err := parseSeeds(a.brokers, nativePort)
	if err != nil {
		return nil, err
	}
	if a.token == "" && a.tokenFile == "" {
		return nil, usageErrorf("no broker token: pass --token-file or use a context (for a development node, --config data/dev/felixctl.toml)")
	}
	n := &conn{app: a, monitor: newConnMonitor(a)}
	if n.token, err = loadToken(a.token, a.tokenFile, "token-file"); err != nil {
		return nil, err
	}
	if n.tenant, err = a.resolveTenant(n.token); err != nil {
		return nil, err
	}
	var files tls.Config
	if err := loadTLSFiles(&files, a.caFile, "ca-file", a.clientCertFile, a.clientKeyFile); err != nil {
		return nil, err
	}
	conf := client.Config{
		Addrs: seeds, Tenant: n.tenant, Token: client.StaticToken(n.token), RootCAs: files.RootCAs, Certificates: files.Certificates,
		ServerName: firstOf(a.serverName, defaultServerName(seeds[0])), DialTimeout: min(dialTimeout, a.timeout), RequestTimeout: a.timeout,
		OnConnection: n.monitor.onConnect,
	}
	if a.token == "" {
		conf.Token = client.TokenFile(a.tokenFile) // reread the file, since the token may be renewed
	}
	n.Client, err = client.Connect(ctx, conf)
	if err != nil {
		return nil, n.wrapError(ctx, "connect to "+a.brokers, err)
	}
	return n, nil
}

// @ returns the TLS server name for addr. It uses "localhost" for an IP address, because broker certificates do not
// list IP addresses.
func defaultServerName(addr string) string {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || net.ParseIP(host) != nil {
		return "localhost"
	}
	return host
}

// @ closes the connection without printing an outage warning.
func (n *conn) disconnect() {
	n.monitor.setReporting(false)
	_ = n.Close()
}

// @ qualifies a stream name with the configured namespace.
func (a *app) streamRef(name string) client.Stream {
	return client.Stream{Namespace: a.namespace, Name: name}
}

// @ returns the number of shards in a stream. It reports a nonexistent stream after streamLookupTimeout.
func (n *conn) shardCount(ctx context.Context, s client.Stream) (int, error) {
	lookupCtx, cancel := context.WithTimeout(ctx, streamLookupTimeout)
	defer cancel()
	count, err := n.Shards(lookupCtx, s)
	if err != nil && !errors.Is(err, client.ErrNotFound) && lookupCtx.Err() != nil && ctx.Err() == nil {
		count, err = n.Shards(ctx, s) // the server is only slow, so retry with the full timeout
	}
	if errors.Is(err, client.ErrNotFound) {
		in := ""
		if s.Namespace != defaultNamespace {
			in = " -n " + s.Namespace
		}
		err = notFoundErrorf("no stream %s in namespace %s: see felixctl stream ls%s, or create it with felixctl stream create %[1]s%[3]s",
			s.Name, s.Namespace, in)
		return 0, withNotFoundHint(err, dottedNameHint(s.Namespace, s.Name))
	}
	return count, n.wrapError(ctx, "stream "+s.String(), err)
}

// @ converts a client error from the operation op into a user-facing error with a hint and an exit status. It returns
// nil if err is nil.
func (n *conn) wrapError(ctx context.Context, op string, err error) error {
	var known *statusError
	var serverErr *client.Error
	var lost *client.ConnectionError
	var cursor *client.CursorError
	switch {
	case err == nil || errors.As(err, &known):
		return err
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		return ctx.Err()
	case errors.Is(err, client.ErrOutcomeUnknown): // checked first because it may wrap a server error
		return outcomeUnknownError(op, err)
	case errors.As(err, &serverErr):
		return n.serverError(op, serverErr)
	case errors.As(err, &cursor):
		nearest := "earliest"
		if cursor.Reason == client.InFuture {
			nearest = "latest"
		}
		return rejectedErrorf("%s: shard %d: offset %d is out of range: start at the nearest offset, %d, or use --from %s",
			op, cursor.Shard, cursor.Requested, cursor.Available, nearest)
	case errors.As(err, &lost):
		return n.connectionError(lost)
	case errors.Is(err, client.ErrTooLarge):
		return rejectedErrorf("%s: %w: the limits are 16 MiB per frame, including key and stream name, and 65535 bytes per key", op, err)
	case errors.Is(err, context.DeadlineExceeded):
		return unreachableErrorf("%s: no response from the server at %s within %s: it may be overloaded; try a longer --timeout",
			op, n.app.brokers, n.app.timeout)
	default:
		return fmt.Errorf("%s: %w", op, err)
	}
}

// @ returns the user-facing error for a failed publish that the server may nevertheless have stored.
func outcomeUnknownError(op string, err error) error {
	status, reason := exitFailure, strings.TrimPrefix(err.Error(), client.ErrOutcomeUnknown.Error()+": ")
	if lost := (*client.ConnectionError)(nil); errors.As(err, &lost) {
		status = exitUnreachable
	}
	return &statusError{status: status, err: &messageError{
		text: op + ": outcome unknown, the record may have been stored: " + strings.TrimPrefix(reason, "felix: ") +
			": check the end of the stream (felixctl sub --from -10 --exit) before publishing it again",
		cause: err,
	}}
}

// @ converts an error response from the broker into a user-facing error with a hint and an exit status.
func (n *conn) serverError(op string, serverErr *client.Error) error {
	status, hint := exitRejected, ""
	switch serverErr.Code {
	case client.CodeNotFound:
		status, hint = exitNotFound, "see felixctl stream ls, or create it with felixctl stream create"
	case client.CodeUnauthenticated:
		hint = tokenHint(n.token, auth.AudienceBroker, n.tenant)
	case client.CodeForbidden:
		hint = "check the token's permissions with felixctl token show"
	case client.CodeInternal:
		status = exitFailure
	default:
		if serverErr.Class == client.ClassRetry || serverErr.Class == client.ClassRetryAfter {
			hint = "try again later"
		}
	}
	text := serverErr.Message
	if !strings.HasSuffix(text, " "+op) { // do not repeat the subject if the server's message ends with it
		text = op + ": " + text
	}
	if hint != "" {
		text += ": " + hint
	}
	if serverErr.Code != "" {
		text += " (" + string(serverErr.Code) + ")"
	}
	return &statusError{status: status, err: &messageError{text: text, cause: serverErr}}
}

// @ converts a connection failure into a user-facing error with a hint.
func (n *conn) connectionError(err *client.ConnectionError) error {
	var unknown x509.UnknownAuthorityError
	var name x509.HostnameError
	switch {
	case errors.As(err, &unknown):
		return unreachableErrorf("the certificate of %s is signed by an unknown authority: specify the CA with --ca-file (data/dev/ca.pem for a development node)", err.Addr)
	case errors.As(err, &name):
		return unreachableErrorf("the certificate of %s does not match the host name (%w): set the expected name with --server-name", err.Addr, name)
	}
	reason := err.Err.Error()
	if errors.Is(err, context.DeadlineExceeded) {
		reason = "no response" // with QUIC, a closed port shows up as a timeout
	}
	hint := firstOf(n.app.wrongListenerHint("native", nativePort, "Kafka", kafkaPort), "start a server with `felix serve`, or check --brokers")
	return unreachableErrorf("cannot reach the native listener at %s (%s): %s", err.Addr, reason, hint)
}

// @ returns a cobra RunE function that connects to the native listener, calls work and disconnects.
func (a *app) withConn(work func(ctx context.Context, n *conn, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		n, err := a.dialNative(cmd.Context())
		if err != nil {
			return err
		}
		defer n.disconnect()
		return work(cmd.Context(), n, args)
	}
}

// @ provides shell completion of a stream name. It uses the control API, because the native protocol cannot list
// streams.
func (a *app) completeStream(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
	return a.completeStreams(false)(cmd, given, prefix)
}

func (a *app) probeNative(ctx context.Context) (address, result string, err error) {
	n, err := a.dialNative(ctx)
	if err != nil {
		return a.brokers, "", err
	}
	n.disconnect()
	return a.brokers, "token accepted for tenant " + n.tenant + expirySuffix(n.token), nil
}
