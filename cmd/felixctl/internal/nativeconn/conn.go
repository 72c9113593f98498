package nativeconn

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/contexts"
)

const (
	// streamLookupTimeout is how long to retry an unknown stream before reporting it as not found. The client library
	// would wait longer, in case the stream was just created.
	streamLookupTimeout = 1500 * time.Millisecond
	// dialTimeout limits one connection attempt.
	dialTimeout = 5 * time.Second
)

// Conn is an authenticated client connection to the native listener.
type Conn struct {
	*client.Client
	App     *cli.App
	Monitor *recordio.ConnMonitor
	token   string
	Tenant  string
	node    *contexts.DevelopmentNode // nil for any other server
}

// Dial connects and authenticates to the native listener. The caller must call Disconnect.
func Dial(ctx context.Context, a *cli.App) (*Conn, error) {
	return dial(ctx, a, recordio.NewConnMonitor(a))
}

func dial(ctx context.Context, a *cli.App, monitor *recordio.ConnMonitor) (*Conn, error) {
	seeds, err := cli.ParseSeeds(a.Brokers, cli.NativePort)
	if err != nil {
		return nil, err
	}
	if a.Transport != "" && !slices.Contains(cli.Transports, a.Transport) {
		return nil, cli.UsageErrorf("unknown transport %q: set --transport to auto, quic or tcp", a.Transport)
	}
	tokens, err := a.TokenProvider(auth.AudienceBroker)
	if err != nil {
		return nil, err
	}
	n := &Conn{App: a, Monitor: monitor, node: a.DevelopmentNode()}
	if n.token, err = tokens.Token(ctx); err != nil {
		return nil, err
	}
	if n.Tenant, err = a.ResolveTenant(n.token); err != nil {
		return nil, err
	}
	var files tls.Config
	if err := cli.LoadTLSFiles(&files, a.CAFile, "ca-file", a.ClientCertFile, a.ClientKeyFile); err != nil {
		return nil, err
	}
	var certificates cli.CertificateFailure
	conf := client.Config{
		Addrs: seeds, Tenant: n.Tenant, Token: tokens, RootCAs: files.RootCAs,
		Certificates:   files.Certificates,
		ServerName:     cmp.Or(a.ServerName, defaultServerName(seeds[0])),
		DialTimeout:    min(dialTimeout, a.AttemptTimeout(len(seeds))),
		RequestTimeout: a.Timeout,
		Transport:      client.Transport(a.Transport),
		OnConnection: func(addr string, err error) {
			certificates.Note(&client.ConnectionError{Addr: addr, Err: err})
			n.Monitor.OnConnect(addr, err)
		},
	}
	n.Client, err = client.Connect(contexts.WithDevelopmentNode(ctx, n.node), conf)
	if err != nil {
		return nil, n.WrapError(ctx, "connect to "+a.Brokers, certificates.Explain(err))
	}
	return n, nil
}

// defaultServerName returns the host name in addr. For an IP address it returns "", which accepts a certificate for
// that address or for localhost.
func defaultServerName(addr string) string {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || net.ParseIP(host) != nil {
		return ""
	}
	return host
}

// Disconnect closes the connection without printing an outage warning.
func (n *Conn) Disconnect() {
	n.Monitor.SetReporting(false)
	_ = n.Close()
}

// FindStream resolves a stream argument, and returns the stream and its number of shards.
func (n *Conn) FindStream(ctx context.Context, arg string) (client.Stream, int, error) {
	name, err := n.App.ResolveStream(ctx, arg)
	if err != nil {
		return client.Stream{}, 0, err
	}
	s := client.Stream{Namespace: name.Namespace, Name: name.Stream}
	count, err := n.shardCount(ctx, s)
	return s, count, err
}

// shardCount returns the number of shards in a stream. It reports a nonexistent stream after streamLookupTimeout.
func (n *Conn) shardCount(ctx context.Context, s client.Stream) (int, error) {
	lookupCtx, cancel := context.WithTimeout(ctx, streamLookupTimeout)
	defer cancel()
	count, err := n.Shards(lookupCtx, s)
	if err != nil && !errors.Is(err, client.ErrNotFound) && lookupCtx.Err() != nil && ctx.Err() == nil {
		count, err = n.Shards(ctx, s) // the server is only slow, so retry with the full timeout
	}
	if errors.Is(err, client.ErrNotFound) {
		return 0, cli.StreamName{Namespace: s.Namespace, Stream: s.Name}.NotFound()
	}
	return count, n.WrapError(ctx, "topic "+s.String(), err)
}

// WrapError converts a client error from the operation op into a user-facing error with a hint and an exit status. It
// returns nil if err is nil.
func (n *Conn) WrapError(ctx context.Context, op string, err error) error {
	forbiddenHint := "check the token's permissions with felixctl token show"
	if n.App.User != "" {
		forbiddenHint = "find the rule with felixctl user explain " + n.App.User + " --producer NAME, or --consumer NAME"
	}
	return n.wrapError(ctx, op, err, forbiddenHint)
}

// WrapQueueError is like WrapError for a request to a queue, which requires a permission on its group.
func (n *Conn) WrapQueueError(ctx context.Context, op string, err error) error {
	if serverErr, ok := errors.AsType[*client.Error](err); ok && serverErr.Reason != "" {
		return n.WrapError(ctx, op, err) // a missing permission has no reason, but a rejected token has one
	}
	if serverErr, ok := errors.AsType[*client.Error](err); ok && serverErr.Code == client.CodeNotFound &&
		serverErr.Class == client.ClassFatal { // the queue was deleted, whereas a missing topic may yet appear
		return cli.NotFoundErrorf("%s: %s", op, cli.EscapeUnprintable(serverErr.Message))
	}
	return n.wrapError(ctx, op, err,
		"to see how to grant it, run felixctl user explain USER PERMISSION:NAMESPACE/TOPIC/GROUP")
}

func (n *Conn) wrapError(ctx context.Context, op string, err error, forbiddenHint string) error {
	var known *cli.StatusError
	var serverErr *client.Error
	var connErr *client.ConnectionError
	var cursor *client.CursorError
	if err == nil || errors.As(err, &known) {
		return err
	}
	if errors.As(err, &serverErr) && serverErr.Code == "" { // the client's own error has advice for Go programs
		if change := n.node.Change(); change != "" {
			return cli.NotFoundErrorf("%s: %s: run the command again", op, change)
		}
	}
	networkErr := n.App.NetworkError(n.App.Brokers, "--brokers", err)
	switch {
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		return ctx.Err()
	case errors.Is(err, client.ErrOutcomeUnknown): // checked first because it may wrap a server error
		return OutcomeUnknownError(op, err)
	case errors.As(err, &serverErr):
		return n.serverError(op, serverErr, forbiddenHint)
	case errors.As(err, &cursor):
		nearest := "earliest"
		if cursor.Reason == client.InFuture {
			nearest = "latest"
		}
		return cli.RejectedErrorf("%s: partition %d: offset %d is out of range: start at the nearest offset, %d, "+
			"or use --from %s",
			op, cursor.Shard, cursor.Requested, cursor.Available, nearest)
	case networkErr != nil:
		return networkErr
	case errors.As(err, &connErr):
		return n.connectionError(connErr)
	case errors.Is(err, client.ErrTooLarge):
		return cli.RejectedErrorf("%s: %w: the limits are 16 MiB per frame, including key and topic name, "+
			"and 65535 bytes per key", op, err)
	case errors.Is(err, context.DeadlineExceeded):
		return cli.UnreachableErrorf("%s: no response from the server at %s within %s: the server or the network has "+
			"stalled; check both, or try a longer --timeout",
			op, n.App.Brokers, n.App.Timeout)
	default:
		return fmt.Errorf("%s: %w", op, err)
	}
}

// OutcomeUnknownError returns the user-facing error for a failed publish that the server may nevertheless have stored.
func OutcomeUnknownError(op string, err error) error {
	status, reason := cli.ExitFailure, strings.TrimPrefix(err.Error(), client.ErrOutcomeUnknown.Error()+": ")
	if connErr := (*client.ConnectionError)(nil); errors.As(err, &connErr) {
		status = cli.ExitUnreachable
	}
	return cli.WithMessage(status, err,
		op+": outcome unknown, the record may have been stored: "+strings.TrimPrefix(reason, "felix: ")+
			": check the end of the topic (felixctl sub --from -10 --exit) before publishing it again")
}

// serverError converts an error response from the broker into a user-facing error with a hint and an exit status.
func (n *Conn) serverError(op string, serverErr *client.Error, forbiddenHint string) error {
	status, hint := cli.ExitRejected, ""
	switch serverErr.Code {
	case client.CodeNotFound:
		status, hint = cli.ExitNotFound, "see felixctl topic list, or create it with felixctl topic create"
	case client.CodeUnauthenticated:
		hint = cli.TokenHint(n.token, auth.AudienceBroker, n.Tenant)
	case client.CodeForbidden:
		hint = forbiddenHint
	case client.CodeInternal:
		status = cli.ExitFailure
	case client.CodeStorage: // a retry does not help with damage, or with an object of a newer release
		if !strings.Contains(serverErr.Message, "felixctl cluster status") {
			hint = "see felixctl cluster status for the remedy"
		}
	default:
		if serverErr.Class == client.ClassRetry || serverErr.Class == client.ClassRetryAfter {
			hint = "try again later"
		}
	}
	text := strings.TrimPrefix(serverErr.Message, string(serverErr.Code)+": ") // the code follows in parentheses
	namesSubject := strings.HasSuffix(text, " "+op) || strings.HasPrefix(text, "there is no ") ||
		serverErr.Code == client.CodeForbidden && strings.HasPrefix(text, "requires ")
	if !namesSubject {
		text = op + ": " + text
	}
	if hint != "" {
		text += ": " + hint
	}
	if serverErr.Code != "" {
		text += " (" + string(serverErr.Code) + ")"
	}
	return cli.WithMessage(status, serverErr, text)
}

// connectionError converts a connection failure into a user-facing error with a hint.
func (n *Conn) connectionError(err *client.ConnectionError) error {
	if expired := cli.ExpiredCertificateError(err.Addr, err); expired != nil {
		return expired
	}
	var name x509.HostnameError
	switch {
	case cli.IsUnknownAuthority(err):
		return cli.UnreachableErrorf("the certificate of %s is signed by an unknown authority: "+
			"specify the CA with --ca-file (data/dev/ca.pem for a development node)", err.Addr)
	case errors.As(err, &name):
		return cli.UnreachableErrorf("the certificate of %s does not match the host name (%w): "+
			"set the expected name with --server-name", err.Addr, name)
	}
	reason := err.Err.Error()
	if errors.Is(err, context.DeadlineExceeded) {
		reason = "no response" // with QUIC, a closed port shows up as a timeout
	}
	hint := cmp.Or(n.App.WrongListenerHint("native", cli.NativePort, "Kafka", cli.KafkaPort),
		"start a server with `felix serve`, or check --brokers and --transport")
	return cli.UnreachableErrorf("cannot reach the native listener at %s (%s): %s", err.Addr, reason, hint)
}

// With returns a cobra RunE function that connects to the native listener, calls work and disconnects.
func With(
	a *cli.App, work func(ctx context.Context, n *Conn, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		n, err := Dial(cmd.Context(), a)
		if err != nil {
			return err
		}
		defer n.Disconnect()
		return work(cmd.Context(), n, args)
	}
}

// Probe checks the native address and broker token for "context validate". It returns the address tried and a
// description of the result.
func Probe(ctx context.Context, a *cli.App) (address, result string, err error) {
	n, err := Dial(ctx, a)
	if err != nil {
		return a.Brokers, "", err
	}
	n.Disconnect()
	return a.Brokers, "token accepted for tenant " + n.Tenant + cli.ExpirySuffix(n.token), nil
}
