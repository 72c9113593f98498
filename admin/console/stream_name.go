package console

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/ids"
)

// systemTenant owns the internal logs.
const systemTenant = "$system"

// streamName returns the name of the stream in the path.
func streamName(r *request) string { return ids.StreamName(r.namespace(), r.path("stream")) }

func nameOf(s apitypes.Stream) string { return ids.StreamName(s.Namespace, s.Stream) }

// ownerName returns the name of the stream or cache that a shard belongs to.
func ownerName(s apitypes.ShardName) string {
	if s.Kind == "cache" || s.TenantID == systemTenant {
		return s.Stream
	}
	return ids.StreamName(s.Namespace, s.Stream)
}

// topicLink returns the page of the named stream.
func topicLink(name string) string {
	namespace, stream := ids.ParseStreamName(name)
	return link("streams", namespace, stream)
}

// parseTypedName splits a stream name from a form or a link. With the parameter "ns", the name is already split.
func parseTypedName(r *request, name string) (namespace, stream string) {
	if namespace := r.value("ns"); namespace != "" {
		return namespace, name
	}
	return ids.ParseStreamName(name)
}

// findStream returns the stream with exactly this name. If there is none, the error lists the streams that the user
// may have meant, such as shop.orders and eu.orders for "orders".
func findStream(r *request, name string) (s apitypes.Stream, _ error) {
	namespace, stream := parseTypedName(r, name)
	if namespace == "" || stream == "" {
		return s, invalid("Enter a topic name, such as shop.orders.")
	}
	err := r.get(r.tenantPath("namespaces", namespace, "streams", stream)+"?visible=true", &s)
	if err == nil && stream != name && !strings.Contains(name, "/") {
		// The REST API can create a stream with the same dotted name in the default namespace.
		if r.get(r.tenantPath("namespaces", ids.DefaultNamespace, "streams", name)+"?visible=true", nil) == nil {
			return s, invalid("The name %s is ambiguous. Use %s/%s or %s.",
				name, namespace, stream, ids.StreamName(ids.DefaultNamespace, name))
		}
	}
	if status := statusOf(err); status != http.StatusNotFound && status != http.StatusForbidden {
		return s, err
	}
	var similar apitypes.Page[apitypes.Stream]
	lastPart := name[strings.LastIndex(name, ".")+1:]
	_ = r.get(r.tenantPath("streams")+"?search="+url.QueryEscape(lastPart), &similar) // it only improves err
	var candidates []string
	for _, other := range similar.Items {
		if other.Stream == name || other.Namespace+"."+other.Stream == name {
			candidates = append(candidates, nameOf(other))
		}
	}
	if len(candidates) == 0 {
		return s, err
	}
	return s, notFound("No topic that you may use is named %s. Use the full name: %s.", name,
		strings.Join(candidates, " or "))
}

func openStream(r *request) error {
	defer r.limitTime()()
	s, err := findStream(r, r.path("name"))
	if err == nil {
		r.redirect(link("streams", s.Namespace, s.Stream))
	}
	return err
}
