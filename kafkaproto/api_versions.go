package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/kafkaproto/internal/wire"
)

// ApiVersions, versions 0 to 5.
//
//	1  throttle_time_ms
//	3  client software name and version, flexible request; the response header is never flexible
//	4  features whose minimum is 0 may be listed
//	5  the cluster and node that the client expects to reach (KIP-1242)
//
// A newer version gets UNSUPPORTED_VERSION in a version 0 response that lists the supported ApiVersions range
// (KIP-511), and the connection stays open. The list of APIs is the same before and after authentication.

func handleAPIVersions(c *call) {
	resp := c.emptyResponse().(*kmsg.ApiVersionsResponse)
	req := c.req.(*kmsg.ApiVersionsRequest)
	if kind := c.checkAPIVersions(req); kind != errcode.OK {
		resp.ErrorCode = c.kindCode(kind)
		c.reply(resp)
		return
	}
	c.conn.setLibrary(libraryByName(req.ClientSoftwareName))
	c.addFeatures(resp)
	resp.ApiKeys = make([]kmsg.ApiVersionsResponseApiKey, 0, len(c.srv.apis.sorted))
	for _, a := range c.srv.apis.sorted {
		resp.ApiKeys = append(resp.ApiKeys, a.advertisement())
	}
	c.reply(resp)
}

// checkAPIVersions validates the client's software name, and the cluster and node that it expects.
func (c *call) checkAPIVersions(req *kmsg.ApiVersionsRequest) errcode.Kind {
	validSoftware := validSoftwareName(req.ClientSoftwareName) && validSoftwareName(req.ClientSoftwareVersion)
	hasCluster, hasNode := req.ClusterID != nil, req.NodeID != -1
	switch {
	case c.version >= 3 && !validSoftware:
		return errcode.InvalidRequest
	case c.version < 5, !hasCluster && !hasNode:
		return errcode.OK
	case !hasCluster || !hasNode:
		return errcode.InvalidRequest
	case *req.ClusterID != c.srv.backend.Image().ClusterID() || req.NodeID != int32(c.srv.backend.Self()):
		// The client's metadata is outdated: this address belonged to another broker.
		return errcode.RebootstrapRequired
	default:
		return errcode.OK
	}
}

// replyUnsupportedAPIVersions responds to an ApiVersions request whose version is not supported (KIP-511).
func (c *conn) replyUnsupportedAPIVersions(a *api, h wire.RequestHeader) {
	resp := kmsg.NewApiVersionsResponse()
	resp.SetVersion(0)
	resp.ErrorCode = errcode.UnsupportedVersion.Kafka()
	resp.ApiKeys = []kmsg.ApiVersionsResponseApiKey{a.advertisement()}
	r := newResponse()
	r.begin(h.CorrelationID, a, 0)
	r.head = resp.AppendTo(r.head)
	c.srv.metrics.countRequest(a, errcode.UnsupportedVersion)
	c.complete(c.newSlot(), r)
}

// advertisement returns the API's entry in the ApiVersions response.
func (a *api) advertisement() kmsg.ApiVersionsResponseApiKey {
	k := kmsg.NewApiVersionsResponseApiKey()
	k.ApiKey, k.MinVersion, k.MaxVersion = a.key, a.advertisedMin(), a.max
	return k
}

// validSoftwareName reports whether s consists of letters, digits, and interior dots and hyphens (KIP-511).
func validSoftwareName(s string) bool {
	for i := range len(s) {
		switch c := s[i]; {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9':
		case (c == '.' || c == '-') && i > 0 && i < len(s)-1:
		default:
			return false
		}
	}
	return s != ""
}
