package cli

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/ids"
)

// StreamName identifies the stream that a command-line argument refers to.
type StreamName struct {
	Namespace, Stream string
	Explicit          bool // spelled as namespace/stream
}

// String returns the topic name, or namespace/stream if there is none.
func (n StreamName) String() string { return ids.StreamName(n.Namespace, n.Stream) }

// Topic returns the Kafka topic name, or "" if Kafka clients cannot name the stream.
func (n StreamName) Topic() string { return ids.TopicName(n.Namespace, n.Stream) }

// NotFound returns the error for a stream that does not exist.
func (n StreamName) NotFound() error {
	if _, err := strconv.Atoi(n.Namespace); err == nil {
		return NotFoundErrorf("topic %q does not exist: -n selects a namespace; to limit records, use --count", n)
	}
	return NotFoundErrorf("topic %q does not exist: see felixctl topic list, "+
		"or create it with felixctl topic create %[1]s", n)
}

// ParseStream interprets a stream argument, given the selected namespace. A namespace other than the default one is a
// prefix that the name may omit.
func ParseStream(selected, name string) (StreamName, error) {
	n := StreamName{Explicit: strings.Contains(name, "/")}
	n.Namespace, n.Stream = ids.ParseStreamName(name)
	switch {
	case n.Namespace == "" || n.Stream == "" || strings.Contains(n.Stream, "/"):
		return n, UsageErrorf("invalid name %q: expected a topic name, or NAMESPACE/TOPIC", name)
	case n.Explicit, selected == ids.DefaultNamespace, selected == n.Namespace:
		return n, nil
	case n.Namespace == ids.DefaultNamespace:
		return StreamName{Namespace: selected, Stream: name}, nil
	}
	return n, UsageErrorf("%s is ambiguous in namespace %s: write %s/%s for the topic %[1]s, or %[5]s",
		name, selected, n.Namespace, n.Stream, ids.StreamName(selected, name))
}

// ambiguityTimeout limits how long an unresponsive control API delays a command that does not depend on it.
const ambiguityTimeout = time.Second

// ResolveStream is ParseStream for a stream that should exist. The REST API can create a stream "a.b" in the default
// namespace, which is not the topic a.b. If the control API reports such a stream, ResolveStream rejects the name.
func (a *App) ResolveStream(ctx context.Context, name string) (StreamName, error) {
	n, err := ParseStream(a.Namespace, name)
	dotted := a.Namespace == ids.DefaultNamespace && !n.Explicit && n.Stream != name
	if err != nil || !dotted || a.Control == nil {
		return n, err
	}
	literal := StreamName{Namespace: ids.DefaultNamespace, Stream: name}
	if _, err := a.Control.ProbeStream(ctx, literal); err == nil {
		if _, err := a.Control.ProbeStream(ctx, n); err != nil && ExitStatusOf(err) == ExitNotFound {
			return n, NotFoundErrorf("topic %q does not exist: did you mean %s?", name, literal)
		}
		return n, UsageErrorf("%s is ambiguous: write %s/%s for the Kafka topic, or %s",
			name, n.Namespace, n.Stream, literal)
	}
	return n, nil
}

// ProbeStream fetches a stream from the control API, with a short timeout.
func (a *App) ProbeStream(ctx context.Context, n StreamName) (*apitypes.Stream, error) {
	c, err := a.NewControlClient()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, ambiguityTimeout)
	defer cancel()
	return c.Stream(ctx, n)
}

// StreamPath returns the URL path of a stream.
func (c *ControlClient) StreamPath(n StreamName) string {
	return c.TenantPath("namespaces", n.Namespace, "streams", n.Stream)
}

// Stream fetches a stream that the caller may use or manage.
func (c *ControlClient) Stream(ctx context.Context, n StreamName) (*apitypes.Stream, error) {
	var s apitypes.Stream
	if err := c.Do(ctx, http.MethodGet, c.StreamPath(n)+"?visible=true", nil, &s); err != nil {
		return nil, err
	}
	return &s, nil
}

// Selects reports whether lists of topics include a namespace. They are complete unless --namespace names a prefix.
func (s *Settings) Selects(namespace string) bool {
	return s.Namespace == ids.DefaultNamespace || s.Namespace == namespace
}

// NameOf returns the name of the topic or cache that a shard belongs to.
func NameOf(s apitypes.ShardName) string {
	if s.Kind == "cache" {
		return s.Stream
	}
	return ids.StreamName(cmp.Or(s.Namespace, ids.DefaultNamespace), s.Stream)
}
